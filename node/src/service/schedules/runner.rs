//! Publishes the schedules that are due, on the leader of the meta shard.
//!
//! Invariants: it keeps nothing that a next leader would need. It looks on an aligned tick, and asks no other node unless
//! there is a schedule that is not paused.

use std::{collections::HashSet, pin::pin, sync::Arc, time::Duration};

use futures::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};
use lockstep_model::{
    Machine, Millis, ShardId, Timestamp,
    meta::schedules::{MAX_ERROR_BYTES, Progress, ScheduleChange, ScheduleRecord},
    name::Name,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    change, look_up,
    publish::{Publisher, Stored},
};
use crate::{
    auth::Authorizer,
    cluster::{router::Router, wall_time::CalendarClock},
    error::fault::Fault,
    service::{calendar::Times, queues::definitions::Definitions},
};

/// How often the leader looks for schedules that come due before its next look.
const PERIOD: Millis = Millis(250);
/// Added to a sleep, so that it does not end just before its time by a clock that counts milliseconds.
const MARGIN: Millis = Millis(2);
/// The pause after a first failure. It doubles, because each try may write to the queue's log.
const FIRST_PAUSE: Millis = Millis(250);
/// And at most: a schedule is back soon after the cause is fixed.
const LONGEST_PAUSE: Millis = Millis(10_000);

/// Runs the schedules whenever this node leads the meta shard, until cancelled.
pub async fn run(router: Arc<Router>, authorizer: Authorizer, stop: CancellationToken) {
    let runner = &Runner {
        router: &router,
        clock: CalendarClock::default(),
        publisher: Publisher {
            router: &router,
            authorizer: &authorizer,
            queues: Definitions::default(),
        },
    };
    // A stream, so that the runs go on while a look waits for the nodes' clocks.
    let ticks = router.ticks.every(Duration::from_millis(PERIOD.0));
    let mut looks = pin!(stream::unfold(ticks, |mut ticks| async move {
        ticks.tick().await;
        Some((runner.due().await, ticks))
    }));
    let (mut runs, mut running) = (FuturesUnordered::new(), HashSet::new());
    loop {
        let due = tokio::select! {
            () = stop.cancelled() => return,
            Some(due) = looks.next() => due,
            Some(name) = runs.next() => {
                running.remove(&name);
                continue;
            }
        };
        for (name, wait) in due {
            if running.insert(name.clone()) {
                runs.push(async move {
                    Box::pin(runner.catch_up(&name, wait)).await;
                    name
                });
            }
        }
    }
}

struct Runner<'a> {
    router: &'a Router,
    clock: CalendarClock,
    publisher: Publisher<'a>,
}

impl Runner<'_> {
    /// The schedules that are not paused, with their next times, if these are not after `until`. None unless this node
    /// leads the meta shard.
    fn next_times(&self, until: Timestamp, most: usize) -> Vec<(Name, Timestamp)> {
        let meta = self.router.replica(ShardId::META);
        let Some(replica) = meta.filter(|meta| meta.is_followed()) else {
            return Vec::new();
        };
        let Machine::Meta(meta) = &*replica.machine.read() else {
            return Vec::new();
        };
        let records = meta.schedules().into_iter().flat_map(|all| all.records());
        let due = records.filter(|it| !it.is_paused && it.progress.next <= until);
        let due = due.map(|it| (it.name.clone(), it.progress.next));
        due.take(most).collect()
    }

    /// True if this node leads the meta shard, and that has a schedule to run.
    fn has_work(&self) -> bool {
        !self.next_times(Timestamp(u64::MAX), 1).is_empty()
    }

    /// The schedules that are due before the next look, and how long each has to wait.
    async fn due(&self) -> Vec<(Name, Millis)> {
        if !self.has_work() {
            return Vec::new();
        }
        let Ok(now) = self.clock.now(self.router).await else {
            return Vec::new();
        };
        let due = self.next_times(now.plus(PERIOD), usize::MAX).into_iter();
        due.map(|(name, next)| (name, next.since(now))).collect()
    }

    /// Goes on until nothing of a schedule is due, or another node leads.
    async fn catch_up(&self, name: &Name, mut wait: Millis) {
        let (mut stored, mut id, mut pause) = (Stored::new(), None, FIRST_PAUSE);
        loop {
            sleep(Duration::from_millis(wait.0 + MARGIN.0)).await;
            if !self.has_work() {
                return;
            }
            let round = async {
                // Not from this replica: a leader that was deposed must not publish what was changed or deleted since.
                let record = look_up(self.router, name).await?;
                if record.is_paused || *id.get_or_insert(record.id) != record.id {
                    return Ok(None);
                }
                self.round(&record, &mut stored).await
            };
            match round.await {
                Ok(Some(until_next)) => wait = pause.min(until_next),
                Ok(None) => return,
                Err(fault) => {
                    return tracing::debug!(schedule = %name, fault.message, "a schedule was interrupted");
                }
            }
            pause = LONGEST_PAUSE.min(Millis(pause.0 * 2));
        }
    }

    /// Publishes what is due, and records that. After a failure, it says when to try again at the latest.
    async fn round(
        &self,
        record: &ScheduleRecord,
        stored: &mut Stored,
    ) -> Result<Option<Millis>, Fault> {
        let now = self.clock.now(self.router).await?;
        if record.progress.next > now {
            return Ok(None);
        }
        let (progress, until_next) = match Box::pin(self.advance(record, now, stored)).await {
            Ok(advanced) => advanced,
            Err(fault) => (failed(record.progress.clone(), &fault), LONGEST_PAUSE),
        };
        let (before, has_failed) = (&record.progress, !progress.error.is_empty());
        if has_failed && before.error.is_empty() {
            tracing::warn!(schedule = %record.name, error = progress.error, "a schedule cannot publish, and keeps trying");
        } else if !has_failed && progress.skipped > before.skipped {
            let skipped = progress.skipped - before.skipped;
            tracing::warn!(schedule = %record.name, skipped, "times of a schedule were too old to catch up on");
        }
        if progress != *before {
            let advance = ScheduleChange::Advance {
                name: record.name.clone(),
                id: record.id,
                revision: record.revision,
                progress,
            };
            change(self.router, advance).await?;
        }
        Ok(has_failed.then_some(until_next))
    }

    /// The progress after publishing, and how long it is until the calendar's next time.
    async fn advance(
        &self,
        record: &ScheduleRecord,
        now: Timestamp,
        stored: &mut Stored,
    ) -> Result<(Progress, Millis), Fault> {
        let (definition, before) = (&record.definition, &record.progress);
        let times = Times::new(&definition.calendar, now)?;
        let next = match before.last {
            // It was put or resumed by a clock that was behind.
            Some(last) if last >= before.next => times.after(last)?,
            Some(_) | None => before.next,
        };
        let (first, skipped) = times.skip_missed(next, now, definition.catch_up);
        let due = times.starting_at(first).take_while(|time| *time <= now);
        let due: Vec<_> = due.take(definition.catch_up as usize + 1).collect();
        let later = due.last().map_or(Ok(first), |last| times.after(*last))?;
        let published = self.publisher.publish(record, &due, stored).await;
        let done = published.as_ref().err().map_or(due.len(), |stop| stop.done);
        let progress = Progress {
            next: due.get(done).copied().unwrap_or(later),
            last: due.iter().take(done).next_back().copied().or(before.last),
            skipped: before.skipped.saturating_add(skipped),
            error: String::new(),
        };
        Ok(match published {
            Ok(()) => (progress, later.since(now)),
            Err(stop) => (failed(progress, &stop.fault), later.since(now)),
        })
    }
}

fn failed(progress: Progress, fault: &Fault) -> Progress {
    let mut error = fault.message.clone();
    error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
    Progress { error, ..progress }
}
