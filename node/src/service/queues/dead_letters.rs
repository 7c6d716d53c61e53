//! Sending dead letters back, and dropping them.
//!
//! Invariants: a dead letter counts as redriven only if the queue that it came from exists; those that arrive meanwhile are
//! left alone.

use std::{collections::HashMap, time::Duration};

use futures::future::{join_all, try_join_all};
use lockstep_model::{
    Answer, Query, QueueAnswer, QueueCommand, QueueQuery, QueueReply,
    body::BodyRef,
    page::MAX_PAGE,
    queue::{
        id::{PartitionId, PartitionNumber, QueueId, QueueName, Sequence},
        query::{MessageView, PartitionView},
    },
};
use lockstep_proto::queue::v1 as pb;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{
    content, convert,
    definitions::{self, Queue},
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::queues::propagate::{self, queue_reply},
};

/// How long a redrive waits for its messages to arrive: less than clients give an attempt.
const ARRIVAL: Duration = Duration::from_secs(2);
/// How often it looks meanwhile.
const POLL: Duration = Duration::from_millis(50);

/// What is done with dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Redrive,
    Drop,
}

/// What became of them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) done: u64,
    /// Not redriven, because their queue does not exist.
    pub(super) skipped: u64,
    /// Redriven, and not in their queue yet.
    pub(super) moving: u64,
}

impl From<Tally> for pb::RedriveResponse {
    fn from(tally: Tally) -> Self {
        Self {
            messages: tally.done,
            skipped: tally.skipped,
            moving: tally.moving,
        }
    }
}

/// Does something with all dead letters of a queue.
pub(super) async fn all(router: &Router, queue: &Queue, action: Action) -> Result<Tally, Fault> {
    let jobs: Vec<_> = queue
        .partitions()
        .map(|number| Job::new(router, queue, number, action))
        .collect();
    // All ends are read first: the room that one partition makes lets dead letters into the others.
    let views = try_join_all(jobs.iter().map(Job::view)).await?;
    let ends = views.into_iter().map(|view| Some(view?.last_sequence));
    let parts = jobs.into_iter().zip(ends).map(|(job, end)| job.up_to(end));
    let mut sum = Tally::default();
    for part in join_all(parts).await {
        let part = part?;
        sum.done += part.done;
        sum.skipped += part.skipped;
        sum.moving += part.moving;
    }
    Ok(sum)
}

/// Does something with one dead letter.
pub(super) async fn one(
    router: &Router,
    queue: &Queue,
    (partition, sequence): (u32, u64),
    action: Action,
) -> Result<Tally, Fault> {
    let number = convert::partition_number(partition, &queue.record.definition)?;
    let mut job = Job::new(router, queue, number, action);
    let mut found = job.page(Sequence(sequence.saturating_sub(1)), 1).await?;
    found.retain(|view| view.sequence.0 == sequence);
    job.handle(&found).await?;
    let name = &queue.record.name;
    if job.tally.skipped > 0 {
        let words = "the queue that the message came from does not exist: create it again, or delete the message";
        return Err(Fault::new(Code::NotFound, Reason::QueueNotFound, words));
    }
    if job.tally.done == 0 {
        let words = format!(
            "partition {partition} of queue {name} has no dead letter {sequence}: `queue peek --dead` shows those that it has"
        );
        return Err(Fault::new(
            Code::NotFound,
            Reason::DeadLetterNotFound,
            words,
        ));
    }
    job.finish().await
}

/// The work on one partition.
struct Job<'a> {
    router: &'a Router,
    queue: &'a Queue,
    id: PartitionId,
    action: Action,
    tally: Tally,
    /// Whether the queues exist that the messages came from, by id and by name.
    ids: HashMap<QueueId, bool>,
    names: HashMap<QueueName, bool>,
}

impl<'a> Job<'a> {
    fn new(router: &'a Router, queue: &'a Queue, number: PartitionNumber, action: Action) -> Self {
        Self {
            router,
            queue,
            id: PartitionId {
                queue: queue.record.queue,
                number,
            },
            action,
            tally: Tally::default(),
            ids: HashMap::new(),
            names: HashMap::new(),
        }
    }

    async fn up_to(mut self, last: Option<Sequence>) -> Result<Tally, Fault> {
        let mut after = Sequence(0);
        while let Some(last) = last.filter(|last| after < *last) {
            let mut page = self.page(after, MAX_PAGE).await?;
            page.retain(|view| view.sequence <= last);
            after = page.last().map_or(last, |view| view.sequence);
            self.handle(&page).await?;
        }
        self.finish().await
    }

    async fn view(&self) -> Result<Option<PartitionView>, Fault> {
        let shard = self.queue.shard_of(self.id.number);
        let view = definitions::view(self.router, self.id.queue, shard).await?;
        let mut partitions = view.into_iter().flat_map(|view| view.partitions);
        Ok(partitions.find(|part| part.partition == self.id))
    }

    async fn page(&self, after: Sequence, limit: u32) -> Result<Vec<MessageView>, Fault> {
        let query = Query::Queue(QueueQuery::Inspect {
            partition: self.id,
            after,
            limit,
            dead_only: true,
        });
        let shard = self.queue.shard_of(self.id.number);
        let Answer::Queue(QueueAnswer::Inspected(page)) = self.router.query(shard, query).await?
        else {
            return Ok(Vec::new());
        };
        Ok(page.into_iter().map(|(view, _)| view).collect())
    }

    async fn handle(&mut self, page: &[MessageView]) -> Result<(), Fault> {
        let mut sequences = Vec::new();
        for view in page {
            if let (Action::Redrive, Some(origin)) = (self.action, view.origin) {
                if !self.exists(origin.source.queue, &view.body).await? {
                    self.tally.skipped += 1;
                    continue;
                }
                self.tally.moving += 1;
            }
            sequences.push(view.sequence);
        }
        if sequences.is_empty() {
            return Ok(());
        }
        let partition = self.id;
        let command = match self.action {
            Action::Redrive => QueueCommand::RedriveEach {
                partition,
                sequences,
            },
            Action::Drop => QueueCommand::DropEach {
                partition,
                sequences,
            },
        };
        let reply = propagate::command(self.router, self.queue, partition.number, command).await?;
        if let QueueReply::Handled { count, .. } = queue_reply(reply)? {
            self.tally.done += u64::from(count);
        }
        Ok(())
    }

    /// True if the queue that a message came from exists, or another one of its name.
    async fn exists(&mut self, source: QueueId, body: &BodyRef) -> Result<bool, Fault> {
        let is_there = match self.ids.get(&source) {
            Some(known) => *known,
            None => definitions::of_id(self.router, source).await?.is_some(),
        };
        self.ids.insert(source, is_there);
        if is_there {
            return Ok(true);
        }
        let shard = self.queue.shard_of(self.id.number);
        let body = self.router.read_body(shard, body).await?;
        let Some(name) = body.and_then(content::source) else {
            return Ok(false);
        };
        let is_there = match self.names.get(&name) {
            Some(known) => *known,
            None => definitions::of_name(self.router, &name).await?.is_some(),
        };
        self.names.insert(name, is_there);
        Ok(is_there)
    }

    /// Waits a moment for what is on its way to another queue.
    async fn finish(mut self) -> Result<Tally, Fault> {
        let deadline = Instant::now() + ARRIVAL;
        while self.tally.moving > 0 && Instant::now() < deadline {
            sleep(POLL).await;
            let moving = self.view().await?.map_or(0, |view| view.counts.moving);
            self.tally.moving = self.tally.moving.min(moving);
        }
        Ok(self.tally)
    }
}
