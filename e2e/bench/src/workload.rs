//! The workload of locks: clients that take a lock, release it, and take the next: at once, in a closed loop, or at a fixed rate.
//!
//! Invariant: at a fixed rate a pair's time begins when it was due, so that what waits for slow ones before it counts too.

use std::sync::Arc;

use anyhow::{Context, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{
    counters::Counters,
    load::{Span, Times, Window, times},
    peer::{Peer, PeerClient},
    scenario::Scenario,
    usage::Usage,
};

/// Clients that connect at a time: enough for the servers to batch, and few enough for none of
/// them to be refused.
const CONNECTING: usize = 64;

/// What one run of one scenario gave.
#[derive(Clone, Debug)]
pub struct Measured {
    /// For how long it was measured, in seconds.
    pub seconds: f64,
    /// From asking for a lock to having given it back.
    pub pairs: Times,
    /// From asking for a lock to having it.
    pub waits: Times,
    /// Processor time.
    pub usage: Usage,
    /// What the servers counted.
    pub counters: Counters,
}

/// What the clients of one run share.
struct Shared {
    scenario: Scenario,
    window: Window,
    /// Pairs and waits.
    times: Mutex<(Times, Times)>,
}

/// Runs one scenario against one peer.
///
/// # Errors
/// If a client gets an error, or what it cost cannot be read.
pub async fn run<P: Peer>(peer: &P, scenario: Scenario, span: Span) -> anyhow::Result<Measured> {
    let connecting = stream::iter(0..scenario.clients()).map(|number| async move {
        let client = peer.connect(number).await;
        client.with_context(|| format!("client {number} connects"))
    });
    let ready: Vec<_> = connecting.buffered(CONNECTING).try_collect().await?;
    let window = Window::from_now(span);
    let times = Mutex::new((times()?, times()?));
    let shared = Arc::new(Shared {
        scenario,
        window,
        times,
    });
    let mut clients = JoinSet::new();
    for (number, client) in ready.into_iter().enumerate() {
        clients.spawn(work(Arc::clone(&shared), number, client));
    }
    let sample = async || Ok((Usage::now(peer.servers())?, peer.counters().await?));
    let (seconds, before, after) = window.measure(&mut clients, sample).await?;
    window.finish(&mut clients).await?;
    let (pairs, waits) = shared.times.lock().clone();
    ensure!(
        !pairs.is_empty(),
        "no lock was given back in {seconds:.1} s"
    );
    Ok(Measured {
        seconds,
        pairs,
        waits,
        usage: after.0.since(before.0),
        counters: after.1.since(before.1),
    })
}

async fn work<C: PeerClient>(
    shared: Arc<Shared>,
    number: usize,
    mut client: C,
) -> anyhow::Result<()> {
    let window = shared.window;
    for turn in 0.. {
        let asked = match shared.scenario.due(number, turn) {
            Some(due) if window.start + due <= Instant::now() => window.start + due,
            Some(due) => {
                sleep_until(window.end.min(window.start + due)).await;
                // A timer is late by up to a millisecond, which is nobody's fault.
                Instant::now()
            }
            None => Instant::now(),
        };
        if Instant::now() >= window.end {
            break;
        }
        let (lock, access) = shared.scenario.wanted(number, turn);
        let held = client.lock(lock, access).await?;
        let granted = Instant::now();
        client.unlock(held).await?;
        let now = Instant::now();
        let (pairs, waits) = &mut *shared.times.lock();
        window.record(pairs, now, now - asked);
        window.record(waits, now, granted - asked);
    }
    client.close().await
}
