//! The workload of queues: producers that publish, and as many connections that consume at the same time.
//!
//! Invariants: times are taken from when a message was meant to be
//! sent, so a service that is late is not spared what waits behind. Whatever was confirmed has to come out, or the
//! run fails.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::{Context, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use lockstep_harness::poll::until;
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::JoinSet, time::Instant};

use super::{
    peer::{Consumer, Peer, Publisher},
    scenario::{Load, Scenario},
};
use crate::{
    counters::Counters,
    load::{Clients, Span, Times, Window, nanos, times},
    usage::{Usage, written},
};

/// How long messages may take to come out once nobody publishes any more.
const DRAIN_LIMIT: Duration = Duration::from_secs(120);

/// What one run of one scenario gave.
#[derive(Clone, Debug)]
pub struct Measured {
    /// For how long it was measured, in seconds.
    pub seconds: f64,
    /// Of a message, in bytes.
    pub bytes: usize,
    /// From when a message was to be sent until it was confirmed.
    pub confirmed: Times,
    /// From when a message was to be sent until a consumer had it.
    pub received: Times,
    /// How long it took until the last message had come out, in seconds.
    pub drained: f64,
    /// Messages that came more than once.
    pub duplicates: u64,
    /// Processor time.
    pub usage: Usage,
    /// Bytes that the servers wrote to disk, all of them together.
    pub written: f64,
    /// What the servers counted; none if they count nothing.
    pub counters: Option<Counters>,
}

/// What the clients of one run share.
struct Shared {
    bytes: usize,
    window: Window,
    /// Messages that were sent.
    sent: AtomicU64,
    times: Mutex<(Times, Times)>,
    seen: Mutex<Seen>,
}

/// The messages that came out.
#[derive(Default)]
struct Seen {
    numbers: Vec<bool>,
    distinct: u64,
    duplicates: u64,
}

/// Runs one scenario against one service, on queues whose names begin with `queue`.
///
/// # Errors
/// If a client gets an error, a message does not come out, or what it cost cannot be read.
pub async fn run<P: Peer>(
    peer: &P,
    queue: &str,
    scenario: Scenario,
    span: Span,
) -> anyhow::Result<Measured> {
    let connections = scenario.connections();
    let name = |number| format!("{queue}-{}", number % scenario.queues);
    for number in 0..scenario.queues {
        peer.create(&name(number), connections / scenario.queues)
            .await?;
    }
    let mut consumers = Vec::with_capacity(connections);
    let mut publishers = Vec::with_capacity(connections);
    for number in 0..connections {
        consumers.push(peer.consumer(&name(number), number).await?);
        publishers.push(peer.publisher(&name(number), number).await?);
    }
    let window = Window::from_now(span);
    let shared = Arc::new(Shared {
        bytes: scenario.bytes,
        window,
        sent: AtomicU64::new(0),
        times: Mutex::new((times()?, times()?)),
        seen: Mutex::default(),
    });
    let mut consuming = JoinSet::new();
    for consumer in consumers {
        consuming.spawn(consume(Arc::clone(&shared), consumer));
    }
    let mut publishing = JoinSet::new();
    match scenario.load {
        Load::Producers(producers) => {
            for publisher in publishers.iter().cycle().take(producers) {
                publishing.spawn(publish_in_turn(Arc::clone(&shared), publisher.clone()));
            }
        }
        Load::Rate(rate) => {
            let (shared, handle) = (Arc::clone(&shared), Handle::current());
            publishing.spawn_blocking(move || publish_at_rate(&shared, &publishers, rate, &handle));
        }
    }
    let sample = async || {
        Ok((
            Usage::now(peer.servers())?,
            written(peer.servers())?,
            peer.counters().await?,
        ))
    };
    let (seconds, before, after) = window.measure(&mut consuming, sample).await?;
    window.finish(&mut publishing).await?;
    let drained = shared.drain(&mut consuming).await?;
    let (confirmed, received) = shared.times.lock().clone();
    ensure!(!confirmed.is_empty(), "no message was confirmed in time");
    let duplicates = shared.seen.lock().duplicates;
    Ok(Measured {
        seconds,
        bytes: scenario.bytes,
        confirmed,
        received,
        drained,
        duplicates,
        usage: after.0.since(before.0),
        written: after.1 - before.1,
        counters: after
            .2
            .zip(before.2)
            .map(|(after, before)| after.since(before)),
    })
}

async fn consume<C: Consumer>(shared: Arc<Shared>, mut consumer: C) -> anyhow::Result<()> {
    loop {
        shared.receive(&consumer.next().await?)?;
    }
}

async fn publish_in_turn<P: Publisher>(shared: Arc<Shared>, publisher: P) -> anyhow::Result<()> {
    loop {
        let now = Instant::now();
        if now >= shared.window.end {
            return Ok(());
        }
        publisher.publish(shared.message(now)).await?;
        shared.confirm(now);
    }
}

/// On a thread of its own, since the timers of the runtime count in milliseconds.
fn publish_at_rate<P: Publisher>(
    shared: &Arc<Shared>,
    publishers: &[P],
    rate: usize,
    handle: &Handle,
) -> anyhow::Result<()> {
    let mut under_way = JoinSet::new();
    for (number, publisher) in (0_u32..).zip(publishers.iter().cycle()) {
        let meant = shared.window.start + Duration::from_secs(1) * number / rate as u32;
        if meant >= shared.window.end {
            break;
        }
        thread::sleep(meant.saturating_duration_since(Instant::now()));
        let (shared, publisher) = (Arc::clone(shared), publisher.clone());
        let publishing = async move {
            publisher.publish(shared.message(meant)).await?;
            shared.confirm(meant);
            anyhow::Ok(())
        };
        under_way.spawn_on(publishing, handle);
        while let Some(done) = under_way.try_join_next() {
            done??;
        }
    }
    handle.block_on(async {
        while let Some(done) = under_way.join_next().await {
            done??;
        }
        Ok(())
    })
}

impl Shared {
    /// The next message: when it was to be sent, its number, and something that does not compress.
    fn message(&self, meant: Instant) -> Bytes {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let mut body = BytesMut::with_capacity(self.bytes + 8);
        body.put_u64(nanos(meant - self.window.start));
        body.put_u64(number);
        let mut noise = number | 1 << 63;
        while body.len() < self.bytes {
            // Marsaglia's xorshift.
            noise ^= noise << 13;
            noise ^= noise >> 7;
            noise ^= noise << 17;
            body.put_u64(noise);
        }
        body.truncate(self.bytes);
        body.freeze()
    }

    fn confirm(&self, meant: Instant) {
        let now = Instant::now();
        self.window
            .record(&mut self.times.lock().0, now, now - meant);
    }

    fn receive(&self, body: &[u8]) -> anyhow::Result<()> {
        let now = Instant::now();
        let number = |at: usize| {
            let bytes = body.get(at..at + 8)?;
            Some(u64::from_be_bytes(bytes.try_into().ok()?))
        };
        let meant = number(0).context("a message is cut off")?;
        let number = number(8).context("a message is cut off")?;
        ensure!(
            body.len() == self.bytes,
            "message {number} has another length"
        );
        self.seen.lock().see(number)?;
        let age = (now - self.window.start).saturating_sub(Duration::from_nanos(meant));
        self.window.record(&mut self.times.lock().1, now, age);
        Ok(())
    }

    /// Waits until all messages have come out; how long that took, in seconds.
    async fn drain(&self, consuming: &mut Clients) -> anyhow::Result<f64> {
        let sent = self.sent.load(Ordering::Relaxed);
        let from = Instant::now();
        let all = until("all messages have come out", DRAIN_LIMIT, || async {
            match self.seen.lock().distinct {
                seen if seen == sent => Ok(()),
                seen => Err(format!("{seen} of {sent}")),
            }
        });
        tokio::select! {
            drained = all => drained?,
            Some(ended) = consuming.join_next() => {
                ended.context("a consumer panicked")??;
            }
        }
        consuming.shutdown().await;
        Ok(from.elapsed().as_secs_f64())
    }
}

impl Seen {
    fn see(&mut self, number: u64) -> anyhow::Result<()> {
        let at = usize::try_from(number)?;
        ensure!(at < 1 << 30, "message {number} was never sent");
        if self.numbers.len() <= at {
            self.numbers.resize(at + 1, false);
        }
        let seen = self.numbers.get_mut(at).context("it has room")?;
        if std::mem::replace(seen, true) {
            self.duplicates += 1;
        } else {
            self.distinct += 1;
        }
        Ok(())
    }
}
