//! Carries out move tasks on the leader of the meta shard.
//!
//! Invariant: it only marks messages as moving, a batch at a time; their shard's leader delivers them exactly once. So a
//! run may break off anywhere, and start over on any node.

use std::{
    collections::{HashMap, HashSet, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{
    Answer, MetaQuery, Query, QueueAnswer, QueueCommand, QueueQuery, QueueReply, ShardId,
    meta::{
        QueueRecord,
        move_tasks::{MoveOutcome, MoveStatus, MoveTask, MoveTaskChange},
    },
    queue::{
        Definition,
        id::{PartitionId, QueueId, Sequence},
        query::{MessageState, MessageView},
    },
};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{change, moved, tasks_in};
use crate::{
    auth::{Authorizer, Service, Verb},
    cluster::router::{RouteError, Router},
    error::{fault::Fault, reason::Reason},
    service::{
        queues::{
            content, convert,
            definitions::{self, Queue},
            propagate::{self, queue_reply},
            sqs,
        },
        rights,
    },
};

/// How often the leader looks for tasks, and at least how often for the arrival of a batch.
const PERIOD: Duration = Duration::from_millis(250);
/// First pause while a batch is under way. It doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// Most messages of a batch: what a shard delivers in one round.
const MAX_BATCH: u32 = 256;
/// Spreads a rate over each second.
const BATCHES_PER_SECOND: u32 = 4;
/// How long a batch holds up a cancellation: its destination may be full.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the active tasks whenever this node leads the meta shard, until cancelled.
pub async fn run(router: Arc<Router>, authorizer: Authorizer, stop: CancellationToken) {
    let (router, authorizer) = (&*router, &authorizer);
    let (mut runs, mut running) = (FuturesUnordered::new(), HashSet::new());
    let mut ticks = router.ticks.every(PERIOD);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
            Some(id) = runs.next() => {
                running.remove(&id);
                continue;
            }
        }
        for task in active_tasks(router, None) {
            if running.insert(task.id) {
                runs.push(async move {
                    if let Err(fault) = Box::pin(run_one(router, authorizer, &task)).await {
                        tracing::debug!(queue = %task.source, fault.message, "a move task was interrupted, and will resume");
                    }
                    task.id
                });
            }
        }
    }
}

/// None unless this node leads the meta shard.
fn active_tasks(router: &Router, source: Option<QueueId>) -> Vec<MoveTask> {
    let query = Query::Meta(MetaQuery::MoveTasks {
        source,
        active_only: true,
    });
    let meta = router
        .replica(ShardId::META)
        .filter(|meta| meta.is_followed());
    meta.map_or_else(Vec::new, |meta| tasks_in(meta.machine.read().query(&query)))
}

async fn run_one(router: &Router, authorizer: &Authorizer, task: &MoveTask) -> Result<(), Fault> {
    let Some(record) = definitions::of_id(router, task.source).await? else {
        return Ok(());
    };
    let source = &Queue::new(record, router.directory().settings.queue_shards());
    let run = Run {
        router,
        authorizer,
        task,
        source,
    };
    let outcome = Box::pin(run.move_all()).await?;
    let moved = moved(router, source, task).await?;
    let status = MoveStatus::Ended { outcome, moved };
    change(router, MoveTaskChange::SetStatus(task.id, status)).await?;
    tracing::info!(queue = %source.record.name, ?outcome, moved, "a move task has ended");
    Ok(())
}

/// Where a message goes, or why it stays.
type Destination = Result<QueueId, MoveOutcome>;

struct Run<'a> {
    router: &'a Router,
    authorizer: &'a Authorizer,
    task: &'a MoveTask,
    source: &'a Queue,
}

impl Run<'_> {
    async fn move_all(&self) -> Result<MoveOutcome, Fault> {
        let mut outcome = MoveOutcome::Completed;
        let numbers: Vec<_> = self.source.partitions().collect();
        for (number, last) in numbers.into_iter().zip(&self.task.last_sequences) {
            let partition = PartitionId {
                queue: self.task.source,
                number,
            };
            // An earlier run may have left a batch under way.
            let mut total = self.await_arrival(partition).await?;
            let mut after = Sequence(0);
            while after < *last && !self.is_cancelling()? {
                let began = Instant::now();
                let mut page = self.page(partition, after).await?;
                let end = page.last().map_or(*last, |view| view.sequence);
                page.retain(|view| view.sequence <= *last && view.state == MessageState::Ready);
                let (mut marked, mut lacks_keys) = (0, false);
                for (destination, sequences) in self.by_destination(partition, &page).await? {
                    match destination {
                        Ok(to) => {
                            let (count, more) = self.mark(partition, sequences, to).await?;
                            marked += count;
                            lacks_keys |= more;
                        }
                        Err(failure)
                            if self.task.destination.is_some()
                                && failure != MoveOutcome::TooLarge =>
                        {
                            return Ok(failure);
                        }
                        // Smaller messages, and those from other queues, can still move.
                        Err(failure) => outcome = failure,
                    }
                }
                let expected = total + u64::from(marked);
                total = self.await_arrival(partition).await?;
                if total < expected {
                    let again = self.by_destination(partition, &page).await?;
                    let failure = again.iter().find_map(|(to, _)| to.err());
                    outcome = failure.unwrap_or(MoveOutcome::TooLarge);
                }
                if !lacks_keys {
                    after = end;
                } else if marked == 0 {
                    sleep(PERIOD).await;
                }
                if let Some(rate) = self.task.rate {
                    sleep_until(began + Duration::from_secs(marked.into()) / rate.max(1)).await;
                }
            }
            if self.is_cancelling()? {
                return Ok(MoveOutcome::Cancelled);
            }
        }
        Ok(outcome)
    }

    /// Fails once the task is no longer this node's to run.
    fn is_cancelling(&self) -> Result<bool, Fault> {
        let active = active_tasks(self.router, Some(self.task.source));
        let task = active.iter().find(|task| task.id == self.task.id);
        task.map(|task| task.status == MoveStatus::Cancelling)
            .ok_or_else(|| {
                Fault::unavailable(
                    Reason::QueueNotReady,
                    "its queue is gone, or another node leads",
                )
            })
    }

    async fn page(
        &self,
        partition: PartitionId,
        after: Sequence,
    ) -> Result<Vec<MessageView>, RouteError> {
        let limit = self
            .task
            .rate
            .map_or(MAX_BATCH, |rate| rate / BATCHES_PER_SECOND);
        let limit = limit.clamp(1, MAX_BATCH);
        let query = Query::Queue(QueueQuery::Peek {
            partition,
            after,
            limit,
        });
        let shard = self.source.shard_of(partition.number);
        let Answer::Queue(QueueAnswer::Messages(page)) = self.router.query(shard, query).await?
        else {
            return Ok(Vec::new());
        };
        Ok(page)
    }

    /// Splits a page into runs with one destination. Messages with keys stay in order, because a key may span runs.
    async fn by_destination(
        &self,
        partition: PartitionId,
        page: &[MessageView],
    ) -> Result<Vec<(Destination, Vec<Sequence>)>, Fault> {
        let mut by_origin = HashMap::new();
        let mut runs: Vec<(Destination, Vec<Sequence>)> = Vec::new();
        for view in page {
            let origin = view.origin.map(|origin| origin.source.queue);
            let queue = match by_origin.entry(origin) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(Box::pin(self.destination(partition, view)).await?)
                }
            };
            let destination = match queue {
                Ok(record) => {
                    let fits = Box::pin(self.fits(partition, view, &record.definition)).await?;
                    fits.then_some(record.queue).ok_or(MoveOutcome::TooLarge)
                }
                Err(failure) => Err(*failure),
            };
            let reach = if view.key.is_some() { 1 } else { runs.len() };
            match runs
                .iter_mut()
                .rev()
                .take(reach)
                .find(|(to, _)| *to == destination)
            {
                Some((_, sequences)) => sequences.push(view.sequence),
                None => runs.push((destination, vec![view.sequence])),
            }
        }
        Ok(runs)
    }

    /// Whether a queue would take the message from a sender. One that is never marked holds back the rest of its group.
    async fn fits(
        &self,
        partition: PartitionId,
        view: &MessageView,
        queue: &Definition,
    ) -> Result<bool, Fault> {
        if queue
            .retention
            .is_some_and(|retention| retention <= sqs::delay(queue))
        {
            return Ok(false);
        }
        let max_data = convert::max_data_bytes(queue);
        if u64::from(view.body.length) <= queue.max_bytes.min(max_data.into()) {
            return Ok(true);
        }
        let shard = self.source.shard_of(partition.number);
        let body = self.router.read_body(shard, &view.body).await?;
        let message = body.and_then(|body| content::unpack(body).ok());
        // One that is gone meanwhile is no failure.
        Ok(message.is_none_or(|mut message| {
            let max_body = queue
                .max_bytes
                .min(queue.max_body_bytes(view.key.as_ref()).into());
            message.data.len() <= max_data as usize
                && u64::from(content::pack(&mut message).0.length) <= max_body
        }))
    }

    async fn destination(
        &self,
        partition: PartitionId,
        view: &MessageView,
    ) -> Result<Result<QueueRecord, MoveOutcome>, Fault> {
        let name = match (&self.task.destination, view.origin) {
            (Some(name), _) => Some(name.clone()),
            (None, None) => return Ok(Err(MoveOutcome::NoOrigin)),
            (None, Some(origin)) => {
                if let Some(record) = definitions::of_id(self.router, origin.source.queue).await? {
                    return self.authorize(record).await;
                }
                // Another queue may have its name by now.
                let shard = self.source.shard_of(partition.number);
                self.router
                    .read_body(shard, &view.body)
                    .await?
                    .and_then(content::source)
            }
        };
        let record = match name {
            Some(name) => definitions::of_name(self.router, &name).await?,
            None => None,
        };
        match record {
            Some(record) => self.authorize(record).await,
            None => Ok(Err(MoveOutcome::NoDestination)),
        }
    }

    async fn authorize(
        &self,
        destination: QueueRecord,
    ) -> Result<Result<QueueRecord, MoveOutcome>, Fault> {
        let may = |verb, queue: &QueueRecord| {
            let user = &self.task.principals;
            self.authorizer
                .allows(user, Service::Queue, verb, queue.name.as_str())
        };
        let is_allowed = || {
            let source = &self.source.record;
            if may(Verb::Redrive, source) {
                self.task.destination.is_none() || may(Verb::Publish, &destination)
            } else {
                may(Verb::Use, source) && may(Verb::Publish, &destination)
            }
        };
        rights::prepare(self.router, self.authorizer, is_allowed).await?;
        let is_allowed = is_allowed();
        Ok(is_allowed.then_some(destination).ok_or(MoveOutcome::Denied))
    }

    /// Returns how many of the messages are moving now, and whether others can follow once their keys are indexed.
    async fn mark(
        &self,
        partition: PartitionId,
        sequences: Vec<Sequence>,
        to: QueueId,
    ) -> Result<(u32, bool), Fault> {
        let command = QueueCommand::MoveEach {
            partition,
            sequences,
            to,
        };
        let reply = propagate::command(self.router, self.source, partition.number, command).await?;
        let QueueReply::Handled { count, more } = queue_reply(reply)? else {
            return Ok((0, false));
        };
        Ok((count, more))
    }

    /// Waits until no message of a partition is moving. Returns its total of moved messages.
    async fn await_arrival(&self, partition: PartitionId) -> Result<u64, Fault> {
        let (began, mut pause) = (Instant::now(), FIRST_PAUSE);
        let shard = self.source.shard_of(partition.number);
        loop {
            let view = definitions::view(self.router, partition.queue, shard).await?;
            let views = view.map(|view| view.partitions).unwrap_or_default();
            let Some(view) = views.iter().find(|view| view.partition == partition) else {
                return Ok(0);
            };
            if view.counts.moving == 0
                || (self.is_cancelling()? && began.elapsed() > CANCEL_TIMEOUT)
            {
                return Ok(view.totals.moved);
            }
            sleep(pause).await;
            pause = PERIOD.min(pause * 2);
        }
    }
}
