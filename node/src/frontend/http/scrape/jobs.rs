//! Metrics of periodic jobs: how far each is from its schedule.
//!
//! Invariants: only the leader of a shard tells of the jobs there, by the clock that decides their periods. Of more than
//! [`MAX_JOBS`], those furthest from their schedules have series, so that an alert misses none.

use std::{cmp::Reverse, sync::atomic::AtomicU64};

use lockstep_model::{
    Answer, LockAnswer, LockName, LockQuery, Machine, Millis, Query, Timestamp,
    locks::{record::LockRecord, schedule::JobProgress},
    page::MAX_PAGE,
};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use crate::{cluster::router::Router, replica::Replica};

/// Jobs of a shard with series, four each.
const MAX_JOBS: usize = 200;

/// Prometheus has a label `job` of its own.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Labels {
    name: String,
    shard: u32,
}

type Seconds = Family<Labels, Gauge<f64, AtomicU64>>;

/// See the module.
#[derive(Default)]
pub(super) struct Jobs {
    due_age: Seconds,
    ahead: Seconds,
    period: Seconds,
    running: Family<Labels, Gauge>,
}

/// Where a job stands.
#[derive(Debug, PartialEq, Eq)]
struct Standing {
    due_age: Millis,
    ahead: Millis,
    period: Millis,
}

impl Standing {
    fn of(job: &JobProgress, now: Timestamp) -> Self {
        Self {
            // Before the first completion, this is the start of the first period.
            due_age: now.since(job.completed_end),
            ahead: job.begun.since(now),
            period: job.length,
        }
    }

    /// Positive once it has missed a whole period, or has run one of the future.
    fn trouble(&self) -> (u64, u64) {
        let missed = self.due_age.0.saturating_sub(self.period.0);
        (missed.max(self.ahead.0), self.due_age.0)
    }
}

impl Jobs {
    fn times(&self) -> [(&'static str, &'static str, &Seconds); 3] {
        [
            (
                "job_due_age",
                "Time since the job's oldest uncompleted period began; 0 if none is due",
                &self.due_age,
            ),
            (
                "job_ahead",
                "How far the job's latest period is in the future, because clocks were wrong",
                &self.ahead,
            ),
            ("job_period", "Length of the job's periods", &self.period),
        ]
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        for (name, help, gauge) in self.times() {
            registry.register_with_unit(name, help, Unit::Seconds, gauge.clone());
        }
        let help = "1 while a runner holds the job's lock";
        registry.register("job_running", help, self.running.clone());
    }

    /// Only one at a time, and until the series are read.
    pub(super) fn look_up(&self, router: &Router) {
        for (.., gauge) in self.times() {
            gauge.clear();
        }
        self.running.clear();
        for replica in router.replicas() {
            if !replica.is_followed() {
                continue;
            }
            for (name, standing) in jobs_of(&replica) {
                let labels = Labels {
                    name: name.as_str().to_owned(),
                    shard: replica.shard.0,
                };
                for (gauge, time) in [
                    (&self.due_age, standing.due_age),
                    (&self.ahead, standing.ahead),
                    (&self.period, standing.period),
                ] {
                    gauge.get_or_create(&labels).set(time.0 as f64 / 1e3);
                }
                let lock = ask(&replica, LockQuery::Lock { name });
                let is_held = matches!(lock, Some(LockAnswer::Lock(it)) if it.holder_count > 0);
                self.running.get_or_create(&labels).set(is_held.into());
            }
        }
    }
}

fn ask(replica: &Replica, query: LockQuery) -> Option<LockAnswer> {
    let Machine::Data(shard) = &*replica.machine.read() else {
        return None;
    };
    let Answer::Lock(answer) = shard.query(&Query::Lock(query)) else {
        return None;
    };
    Some(answer)
}

/// The time that decides periods; none until the replica knows it.
fn now(replica: &Replica) -> Option<Timestamp> {
    let origin = match &*replica.machine.read() {
        Machine::Data(shard) => shard.clock().origin,
        Machine::Meta(_) => return None,
    };
    let is_known = origin != Timestamp(0) && replica.time.is_synced();
    is_known.then(|| origin.plus(Millis(replica.time.now().0)))
}

/// Reads a page at a time, so that nothing waits for long meanwhile.
fn jobs_of(replica: &Replica) -> Vec<(LockName, Standing)> {
    let (mut jobs, mut after) = (Vec::new(), None);
    let Some(now) = now(replica) else {
        return jobs;
    };
    loop {
        let query = LockQuery::Records {
            prefix: String::new(),
            after,
            limit: MAX_PAGE,
        };
        let Some(LockAnswer::Records(page)) = ask(replica, query) else {
            return jobs;
        };
        after = page.rows.last().map(|(name, _)| name.clone());
        for (name, record) in page.rows {
            if let LockRecord::Job(job) = record {
                jobs.push((name, Standing::of(&job, now)));
            }
        }
        jobs.sort_by_key(|(_, standing)| Reverse(standing.trouble()));
        jobs.truncate(MAX_JOBS);
        if !page.more || after.is_none() {
            return jobs;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_due_from_the_end_of_its_last_period_and_ahead_before_its_start() {
        let job = JobProgress {
            first: Timestamp(1_000),
            begun: Timestamp(5_000),
            length: Millis(1_000),
            completed: Some(Timestamp(5_000)),
            completed_end: Timestamp(6_000),
            calendar: None,
        };
        let at = |now| {
            let standing = Standing::of(&job, Timestamp(now));
            (standing.due_age.0, standing.ahead.0)
        };
        assert_eq!(
            [2_000, 5_500, 9_000].map(at),
            [(0, 3_000), (0, 0), (3_000, 0)]
        );
    }
}
