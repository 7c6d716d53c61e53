//! The workload of caches: clients that read and write, in a closed or an open loop.
//!
//! Invariant: in an open loop a request that is late counts from when it was due.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    scenario::{Keys, Request, Scenario},
    store::{Counts, Store, StoreClient},
};
use crate::{
    load::{Span, Times, Window, times, undisturbed},
    usage::Usage,
};

/// Clients that write all keys before a run.
const FILLING: usize = 256;

/// What one run gave.
#[derive(Clone, Debug)]
pub struct Measured {
    /// For how long it was measured, in seconds.
    pub seconds: f64,
    /// How long reads took.
    pub reads: Times,
    /// How long writes took.
    pub writes: Times,
    /// Processor time.
    pub usage: Usage,
    /// What the servers did.
    pub counts: Counts,
}

struct Shared {
    scenario: Scenario,
    keys: Keys,
    window: Window,
    /// Reads and writes.
    times: Mutex<(Times, Times)>,
}

/// Runs one scenario on one store.
///
/// # Errors
/// If a client gets an error, or what it cost cannot be read.
pub async fn run<S: Store>(
    store: &S,
    scenario: Scenario,
    span: Span,
    seed: u64,
) -> anyhow::Result<Measured> {
    fill(store, scenario.mix.keys().count()).await?;
    run_filled(store, scenario, span, seed).await
}

/// The same, on keys that have values.
pub(crate) async fn run_filled<S: Store>(
    store: &S,
    scenario: Scenario,
    span: Span,
    seed: u64,
) -> anyhow::Result<Measured> {
    let keys = scenario.mix.keys();
    let sample = async || anyhow::Ok((Usage::now(store.servers())?, store.counts().await?));
    // Without a warm-up the first requests count, and so must their cost.
    let at_start = sample().await?;
    let window = Window::from_now(span);
    let times = Mutex::new((times()?, times()?));
    let shared = Arc::new(Shared {
        scenario,
        keys,
        window,
        times,
    });
    let mut clients = JoinSet::new();
    for number in 0..scenario.clients {
        let client = store.client(number % scenario.nodes)?;
        let random = StdRng::seed_from_u64(seed.wrapping_add(number as u64));
        clients.spawn(work(Arc::clone(&shared), number, client, random));
    }
    let (seconds, before, after) = match span.warmup.is_zero() {
        true => {
            undisturbed(&mut clients, window.end).await?;
            (span.measured.as_secs_f64(), at_start, sample().await?)
        }
        false => window.measure(&mut clients, sample).await?,
    };
    window.finish(&mut clients).await?;
    let (reads, writes) = shared.times.lock().clone();
    ensure!(!reads.is_empty() || !writes.is_empty(), "nothing was done");
    Ok(Measured {
        seconds,
        reads,
        writes,
        usage: after.0.since(before.0),
        counts: after.1.since(before.1),
    })
}

/// Gives every key a value.
pub(crate) async fn fill<S: Store>(store: &S, keys: usize) -> anyhow::Result<()> {
    let mut filling = JoinSet::new();
    for first in 0..FILLING {
        let mut client = store.client(0)?;
        filling.spawn(async move {
            for key in (first..keys).step_by(FILLING) {
                client.put(key).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(filled) = filling.join_next().await {
        filled.context("a client panicked")??;
    }
    Ok(())
}

async fn work<C: StoreClient>(
    shared: Arc<Shared>,
    number: usize,
    mut client: C,
    mut random: StdRng,
) -> anyhow::Result<()> {
    for turn in 0.. {
        let asked = match shared.due(number, turn) {
            Some(due) if due <= Instant::now() => due,
            // The timer counts in milliseconds: that it is late is not the store's fault.
            Some(due) => {
                sleep_until(due).await;
                Instant::now()
            }
            None => Instant::now(),
        };
        if asked >= shared.window.end {
            break;
        }
        let request = shared.keys.request(&mut random);
        match request {
            Request::Get(key) => client.get(key).await?,
            Request::Put(key) => client.put(key).await?,
        }
        let now = Instant::now();
        let (reads, writes) = &mut *shared.times.lock();
        let times = match request {
            Request::Get(_) => reads,
            Request::Put(_) => writes,
        };
        shared.window.record(times, now, now - asked);
    }
    Ok(())
}

impl Shared {
    /// When a client's request is due; none in a closed loop. The clients take turns.
    fn due(&self, client: usize, turn: u32) -> Option<Instant> {
        let rate = self.scenario.rate?;
        let before = f64::from(turn) * self.scenario.clients as f64 + client as f64;
        Some(self.window.start + Duration::from_secs_f64(before / rate as f64))
    }
}
