//! Showing messages without leasing them.
//!
//! Invariant: looking changes nothing, and an answer is bounded in bytes and in time.

pub(super) mod merged;

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_model::{
    Answer, Query, QueueAnswer, QueueQuery, ShardId, ShardTime,
    queue::{
        ErrorText, Origin,
        id::{OrderingKey, PartitionId, PartitionNumber, QueueId, QueueName, Sequence},
        query::{MessageState, MessageView},
    },
};
use lockstep_proto::queue::v1 as pb;
use prost::Message as _;

use super::{
    content, convert,
    definitions::{Queue, of_id, view},
    partition::moved_from,
    receive::ENOUGH,
};
use crate::{cluster::router::Router, error::fault::Fault};

/// After this, a page ends with what it has: each body may be a round trip, and clients give an attempt three seconds.
const LONG_ENOUGH: Duration = Duration::from_secs(1);

/// A look at the messages of one partition.
pub(super) struct Peek<'a> {
    pub(super) router: &'a Router,
    pub(super) queue: &'a Queue,
    pub(super) number: PartitionNumber,
    pub(super) with_data: bool,
    pub(super) dead_only: bool,
}

/// The names of the queues that messages came from, as far as they were looked up.
type Names = HashMap<QueueId, Option<QueueName>>;

impl Peek<'_> {
    /// Fewer than `limit` if they are large or slow to read; none only if there are none.
    pub(super) async fn messages(
        &self,
        mut after: Sequence,
        limit: u32,
    ) -> Result<Vec<pb::PeekedMessage>, Fault> {
        let began = Instant::now();
        let shard = self.queue.shard_of(self.number);
        let id = self.queue.record.queue;
        let now = view(self.router, id, shard).await?.map(|view| view.now);
        let now = now.unwrap_or_default();
        let (mut messages, mut bytes) = (Vec::new(), 0);
        let mut names = Names::new();
        // Those of a page may all be settled before they are read.
        while messages.is_empty() {
            let views = self.page(shard, after, limit).await?;
            let Some((last, _)) = views.last() else { break };
            after = last.sequence;
            for (view, error) in views {
                if bytes >= ENOUGH || (!messages.is_empty() && began.elapsed() > LONG_ENOUGH) {
                    break;
                }
                if let Some(message) = self.message(shard, (&view, error), now, &mut names).await? {
                    // A key is read with its body, even if that is not shown.
                    let read = view.key.as_ref().map_or(0, |_| view.body.length as usize);
                    bytes += message.encoded_len().max(read);
                    messages.push(message);
                }
            }
        }
        Ok(messages)
    }

    async fn page(
        &self,
        shard: ShardId,
        after: Sequence,
        limit: u32,
    ) -> Result<Vec<(MessageView, Option<ErrorText>)>, Fault> {
        let partition = PartitionId {
            queue: self.queue.record.queue,
            number: self.number,
        };
        let query = QueueQuery::Inspect {
            partition,
            after,
            limit,
            dead_only: self.dead_only,
        };
        let answer = self.router.query(shard, Query::Queue(query)).await?;
        let Answer::Queue(QueueAnswer::Inspected(views)) = answer else {
            return Ok(Vec::new());
        };
        Ok(views)
    }

    /// Asks the meta shard for the name of the queue if the body does not have it.
    async fn origin(
        &self,
        origin: &Origin,
        body: Bytes,
        names: &mut Names,
    ) -> Result<pb::Origin, Fault> {
        let id = origin.source.queue;
        let mut shown = content::origin(moved_from(origin), body.clone());
        if content::source(body).is_none() {
            let name = match names.get(&id) {
                Some(known) => known.clone(),
                None => of_id(self.router, id).await?.map(|record| record.name),
            };
            if let Some(name) = &name {
                name.as_str().clone_into(&mut shown.queue);
            }
            names.insert(id, name);
        }
        Ok(shown)
    }

    /// None if it was settled meanwhile.
    async fn message(
        &self,
        shard: ShardId,
        (view, error): (&MessageView, Option<ErrorText>),
        now: ShardTime,
        names: &mut Names,
    ) -> Result<Option<pb::PeekedMessage>, Fault> {
        let mut message = pb::Message::default();
        let mut origin = None;
        let has_key_in_body = view.key.as_ref().is_some_and(OrderingKey::is_hashed);
        if self.with_data || has_key_in_body || view.origin.is_some() {
            let Some(body) = self.router.read_body(shard, &view.body).await? else {
                return Ok(None);
            };
            if let Some(from) = &view.origin {
                origin = Some(self.origin(from, body.clone(), names).await?);
            }
            let stored = content::unpack(body).unwrap_or_default();
            if self.with_data {
                message = stored;
            } else {
                message.key = stored.key;
            }
        }
        // What is left of both.
        if let MessageState::Delayed { due } = view.state {
            message.delay_ms = due.since(now).0;
        }
        let left = view.expires.map(|expires| expires.since(now).0.max(1));
        message.ttl_ms = left.unwrap_or_default();
        content::restore_key(&mut message, view.key.as_ref());
        message.priority = view.priority.get().into();
        let last_error = match (error, &origin) {
            (Some(text), _) => text.as_str().to_owned(),
            (None, Some(origin)) => origin.error.clone(),
            (None, None) => String::new(),
        };
        Ok(Some(pb::PeekedMessage {
            partition: self.number.0,
            sequence: view.sequence.0,
            message: Some(message),
            state: convert::state(view).into(),
            attempts: view.attempts,
            age_ms: now.since(view.since).0,
            origin,
            last_error,
            bytes: view.body.length,
        }))
    }
}
