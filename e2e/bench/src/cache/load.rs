//! The load: clients that read and write, in a closed or an open loop.
//!
//! Invariants: only what ends within the measured time counts; an error at any client ends the run, so that no
//! figure hides one; and in an open loop a request that is late counts from when it was due.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    scenario::{Keys, Request, Scenario},
    store::{Store, StoreClient},
};
use crate::{
    load::{Span, Times, nanos, times, undisturbed},
    usage::Usage,
};

/// Clients that write all keys before a run.
const FILLING: usize = 64;
/// How long clients may take to end after their time: each has one request to finish.
const END_LIMIT: Duration = Duration::from_secs(40);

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
    /// Log entries that the servers agreed on.
    pub entries: f64,
}

struct Shared {
    scenario: Scenario,
    keys: Keys,
    start: Instant,
    /// When measuring begins.
    begin: Instant,
    end: Instant,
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
    let keys = scenario.mix.keys();
    fill(store, keys.count()).await?;
    let start = Instant::now();
    let begin = start + span.warmup;
    let shared = Arc::new(Shared {
        scenario,
        keys,
        start,
        begin,
        end: begin + span.measured,
    });
    let mut clients = JoinSet::new();
    for number in 0..scenario.clients {
        let client = store.client(number % scenario.nodes)?;
        let random = StdRng::seed_from_u64(seed.wrapping_add(number as u64));
        clients.spawn(work(Arc::clone(&shared), number, client, random));
    }
    undisturbed(&mut clients, shared.begin).await?;
    let from = Instant::now();
    let (usage, entries) = (Usage::now(store.servers())?, store.entries().await?);
    // Clients end by their own look at the clock, perhaps before this timer; their errors are collected below.
    sleep_until(shared.end).await;
    let usage = Usage::now(store.servers())?.since(usage);
    let entries = store.entries().await? - entries;
    let (mut reads, mut writes) = (times()?, times()?);
    let give_up = shared.end + END_LIMIT;
    while let Some(ended) = timeout_at(give_up, clients.join_next())
        .await
        .with_context(|| format!("a client did not end {END_LIMIT:?} after its time"))?
    {
        let (read, written) = ended.context("a client panicked")??;
        reads.add(&read)?;
        writes.add(&written)?;
    }
    ensure!(!reads.is_empty() || !writes.is_empty(), "nothing was done");
    Ok(Measured {
        seconds: (shared.end - from).as_secs_f64(),
        reads,
        writes,
        usage,
        entries,
    })
}

/// Gives every key a value.
async fn fill<S: Store>(store: &S, keys: usize) -> anyhow::Result<()> {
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
) -> anyhow::Result<(Times, Times)> {
    let (mut reads, mut writes) = (times()?, times()?);
    for turn in 0.. {
        let asked = match shared.due(number, turn) {
            Some(due) => {
                sleep_until(due).await;
                due
            }
            None => Instant::now(),
        };
        if asked >= shared.end {
            break;
        }
        let times = match shared.keys.request(&mut random) {
            Request::Get(key) => {
                client.get(key).await?;
                &mut reads
            }
            Request::Put(key) => {
                client.put(key).await?;
                &mut writes
            }
        };
        let now = Instant::now();
        if now >= shared.begin && now < shared.end {
            times.saturating_record(nanos(now - asked));
        }
    }
    Ok((reads, writes))
}

impl Shared {
    /// When a client's request is due; none in a closed loop. The clients take turns.
    fn due(&self, client: usize, turn: u32) -> Option<Instant> {
        let rate = self.scenario.rate?;
        let before = f64::from(turn) * self.scenario.clients as f64 + client as f64;
        Some(self.start + Duration::from_secs_f64(before / rate as f64))
    }
}
