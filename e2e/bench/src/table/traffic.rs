//! A steady load in Redis's protocol: connections that read and write random keys, in a closed loop or at a fixed rate.
//!
//! Invariants: only what is answered within the window counts, while all connections are at work. At a fixed rate, a
//! request that is late counts from when it was due.

use std::{sync::Arc, time::Duration};

use anyhow::ensure;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::port::Port;
use crate::{
    load::{Span, Times, Window, nanos, times},
    resp::{Connection, Request, prompter::Prompter},
    usage::Usage,
};

const CONNECTIONS: usize = 64;

/// What the connections do.
pub(super) struct Traffic {
    pub(super) read: Request,
    pub(super) write: Request,
    /// The share of pipelines that write, from 0 to 1.
    pub(super) writes: f64,
    /// Requests that a connection sends before it reads their replies.
    pub(super) pipeline: u32,
    pub(super) keys: u32,
    /// Pipelines a second of all connections. None: each sends the next when it has its replies.
    pub(super) rate: Option<f64>,
    /// Equal seeds give equal requests.
    pub(super) seed: u64,
}

pub(super) struct Measured {
    pub(super) seconds: f64,
    pub(super) usage: Usage,
    /// How long the requests took.
    pub(super) all: Times,
    /// The same for each equal part of the window, by the time of the answer.
    pub(super) parts: Vec<Times>,
}

struct Shared {
    traffic: Traffic,
    window: Window,
    /// Set if writes wait for a replica.
    prompter: Option<Prompter>,
    parts: Mutex<Vec<Times>>,
}

/// Runs the load, and keeps the latencies of so many parts of the window apart.
pub(super) async fn run(
    port: &Port,
    traffic: Traffic,
    span: Span,
    parts: usize,
) -> anyhow::Result<Measured> {
    let mut connections = Vec::with_capacity(CONNECTIONS);
    for number in 0..CONNECTIONS {
        connections.push(Connection::open(port.address(number)?).await?);
    }
    let prompter = match port.has_replicas {
        true => Some(Prompter::start(port.address(0)?).await?),
        false => None,
    };
    let mut all = times()?;
    let parts = Mutex::new(vec![all.clone(); parts]);
    let window = Window::from_now(span);
    let shared = Arc::new(Shared {
        traffic,
        window,
        prompter,
        parts,
    });
    let mut clients = JoinSet::new();
    for (number, connection) in connections.into_iter().enumerate() {
        clients.spawn(work(Arc::clone(&shared), number, connection));
    }
    let sample = async || Usage::now(&port.processes);
    let (seconds, before, after) = window.measure(&mut clients, sample).await?;
    window.finish(&mut clients).await?;
    let parts = std::mem::take(&mut *shared.parts.lock());
    for part in &parts {
        all += part;
    }
    ensure!(!all.is_empty(), "nothing was answered in {seconds:.1} s");
    Ok(Measured {
        seconds,
        usage: after.since(before),
        all,
        parts,
    })
}

async fn work(
    shared: Arc<Shared>,
    number: usize,
    mut connection: Connection,
) -> anyhow::Result<()> {
    let (traffic, window) = (&shared.traffic, shared.window);
    let mut random = StdRng::seed_from_u64(traffic.seed * CONNECTIONS as u64 + number as u64);
    for turn in 0_usize.. {
        let before = (turn * CONNECTIONS + number) as f64;
        let due = traffic.rate.map(|rate| before / rate);
        let asked = match due.map(|due| window.start + Duration::from_secs_f64(due)) {
            Some(due) if due <= Instant::now() => due,
            // A timer is late by up to a millisecond, which is not the server's fault.
            Some(due) => {
                sleep_until(due.min(window.end)).await;
                Instant::now()
            }
            None => Instant::now(),
        };
        if Instant::now() >= window.end {
            break;
        }
        let (request, prompter) = match random.random_bool(traffic.writes) {
            true => (&traffic.write, shared.prompter.as_ref()),
            false => (&traffic.read, None),
        };
        for _ in 0..traffic.pipeline {
            connection.queue(request, || random.random_range(0..traffic.keys));
        }
        match prompter {
            Some(prompter) => prompter.confirm(&mut connection).await?,
            None => connection.flush().await?,
        }
        shared.record(asked);
    }
    Ok(())
}

impl Shared {
    fn record(&self, asked: Instant) {
        let now = Instant::now();
        let mut parts = self.parts.lock();
        let part = self.window.part_at(now, parts.len());
        if let Some(times) = part.and_then(|part| parts.get_mut(part)) {
            times.saturating_record_n(nanos(now - asked), self.traffic.pipeline.into());
        }
    }
}
