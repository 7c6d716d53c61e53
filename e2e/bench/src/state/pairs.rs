//! Sessions that lock and unlock, each its own lock, one pair after the other.
//!
//! Invariant: an error at any of them is one of the whole, so no figure hides one.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use lockstep_client::{Client, ClientConfig, Session, SessionOptions};
use lockstep_harness::cluster::Cluster;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// See the module.
pub(super) struct Pairs {
    sessions: JoinSet<anyhow::Result<()>>,
    seen: Arc<Mutex<Seen>>,
    stop: CancellationToken,
}

/// What all sessions together have done since a moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    /// When that was.
    since: Instant,
    /// When the last pair ended.
    last: Instant,
    /// Locks that were taken and given back.
    pub(super) pairs: u64,
    /// The longest time in which no pair ended.
    pub(super) longest_gap: Duration,
}

impl Seen {
    fn begin() -> Self {
        let now = Instant::now();
        Self {
            since: now,
            last: now,
            pairs: 0,
            longest_gap: Duration::ZERO,
        }
    }

    fn look(&mut self) {
        let now = Instant::now();
        self.longest_gap = self.longest_gap.max(now - self.last);
        self.last = now;
    }

    /// Pairs a second.
    pub(super) fn rate(&self) -> f64 {
        self.pairs as f64 / (self.last - self.since).as_secs_f64()
    }
}

impl Pairs {
    /// Begins.
    pub(super) async fn start(cluster: &Cluster, sessions: usize) -> anyhow::Result<Self> {
        let client = Client::connect(ClientConfig::new(cluster.endpoints())).await?;
        let seen = Arc::new(Mutex::new(Seen::begin()));
        let stop = CancellationToken::new();
        let mut running = JoinSet::new();
        for number in 0..sessions {
            let session = client.open_session(SessionOptions::default()).await?;
            let (seen, stop) = (Arc::clone(&seen), stop.clone());
            running.spawn(work(session, format!("pairs/{number}"), seen, stop));
        }
        Ok(Self {
            sessions: running,
            seen,
            stop,
        })
    }

    /// What has happened since this was last asked, or since the beginning.
    pub(super) fn take(&self) -> Seen {
        let mut seen = self.seen.lock();
        seen.look();
        std::mem::replace(&mut *seen, Seen::begin())
    }

    /// Ends, once every session has given its lock back.
    pub(super) async fn finish(mut self) -> anyhow::Result<()> {
        self.stop.cancel();
        while let Some(ended) = self.sessions.join_next().await {
            ended.context("a session panicked")??;
        }
        Ok(())
    }
}

async fn work(
    session: Session,
    name: String,
    seen: Arc<Mutex<Seen>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    while !stop.is_cancelled() {
        let held = session.lock(&name).acquire().await?;
        held.release().await?;
        let mut seen = seen.lock();
        seen.look();
        seen.pairs += 1;
    }
    Ok(session.close().await?)
}
