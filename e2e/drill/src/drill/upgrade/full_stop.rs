//! All nodes of the last release stop, and all start with this build.
//!
//! Invariant: a pause is never measured shorter than the clients saw it.

use std::time::{Duration, Instant};

use anyhow::ensure;
use lockstep_harness::{cluster::READY_LIMIT, console::say, figure::Goal, poll::until};
use lockstep_model::VersionRange;

use super::{Release, Upgrade, old_clients::OldClients};
use crate::caches::HOT;

/// How long a service may pause, in seconds.
const PAUSE_GOAL: f64 = 10.0;

/// How the release's nodes are stopped, all at the same moment.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stop {
    Terminate,
    Kill,
}

impl Upgrade {
    pub(super) async fn full_stop(&mut self, from: &Release, stop: Stop) -> anyhow::Result<()> {
        let old_clients = OldClients::start(&self.exercise.cluster, from).await?;
        self.serving("before the upgrade").await?;
        // So that the stop meets keys with values, and near caches with leases.
        self.cache.serving().await?;
        let hits = self.cache.near_hits();
        let is_used = || async {
            let has_grown = self.cache.near_hits() > hits;
            has_grown.then_some(()).ok_or("none has".to_owned())
        };
        until("a near cache answers", READY_LIMIT, is_used).await?;

        let (begin, started) = (self.exercise.now(), Instant::now());
        self.cache.ledger().watch();
        let cluster = &mut self.exercise.cluster;
        match stop {
            Stop::Terminate => cluster.terminate_at_once().await?,
            Stop::Kill => cluster.kill_all().await?,
        }
        let stopped = started.elapsed();
        for at in 0..cluster.size() {
            cluster.set_program(at, None)?;
        }
        cluster.spawn_all()?;
        let ready = async { cluster.wait_all_ready().await.map(|()| started.elapsed()) };
        let redis = async {
            let Some(collections) = &self.collections else {
                return Ok(None);
            };
            collections.serving().await?;
            Ok(Some(started.elapsed()))
        };
        let (ready, redis) = tokio::try_join!(ready, redis)?;
        let version = cluster.status(0).await?.cluster_version;
        ensure!(
            version == VersionRange::SUPPORTED.min.0,
            "the nodes serve at cluster version {version}"
        );
        say(format_args!(
            "{stop:?}: the nodes stopped after {stopped:.2?}, and were ready after {ready:.2?}"
        ));
        self.serving("after the upgrade").await?;

        let silences = (0..HOT).map(|key| self.cache.ledger().longest_silence(key));
        let pauses = [
            (
                "locks",
                Some(Duration::from_secs_f64(self.longest_gap(begin))),
            ),
            ("publishing", Some(self.queue.ledger().longest_stall())),
            ("delivering", Some(self.queue.ledger().longest_silence())),
            ("cache", silences.max()),
            ("redis", redis),
        ];
        let figures = self.exercise.figures();
        figures.note("until_stopped", stopped.as_secs_f64(), "s");
        figures.note("until_ready", ready.as_secs_f64(), "s");
        for (service, pause) in pauses {
            if let Some(pause) = pause {
                let (name, goal) = (format!("pause_{service}"), Goal::seconds(PAUSE_GOAL));
                figures.judge(&name, pause.as_secs_f64(), "s", goal);
            }
        }
        for violation in old_clients.finish().await {
            self.exercise.report(violation);
        }
        Ok(())
    }
}
