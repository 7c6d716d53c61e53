//! Showing messages without leasing them.
//!
//! Invariant: looking changes nothing, and an answer is bounded in bytes and in time.

use std::time::{Duration, Instant};

use lockstep_model::{
    Answer, Query, QueueAnswer, QueueQuery, ShardId, ShardTime,
    queue::{
        id::{PartitionId, PartitionNumber, Sequence},
        query::{MessageState, MessageView},
    },
};
use lockstep_proto::queue::v1 as pb;
use prost::Message as _;

use super::{
    content, convert,
    definitions::{Queue, view},
    partition::moved_from,
    receive::ENOUGH,
};
use crate::{fault::Fault, router::Router};

/// After this, a page ends with what it has: each body may be a round trip, and clients give an attempt three seconds.
const LONG_ENOUGH: Duration = Duration::from_secs(1);

/// A look at the messages of one partition.
pub(super) struct Peek<'a> {
    pub(super) router: &'a Router,
    pub(super) queue: &'a Queue,
    pub(super) number: PartitionNumber,
    pub(super) with_data: bool,
}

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
        // Those of a page may all be settled before they are read.
        while messages.is_empty() {
            let query = Query::Queue(QueueQuery::Peek {
                partition: PartitionId {
                    queue: id,
                    number: self.number,
                },
                after,
                limit,
            });
            let Answer::Queue(QueueAnswer::Messages(views)) =
                self.router.query(shard, query).await?
            else {
                break;
            };
            let Some(last) = views.last() else { break };
            after = last.sequence;
            for view in views {
                if bytes >= ENOUGH || (!messages.is_empty() && began.elapsed() > LONG_ENOUGH) {
                    break;
                }
                if let Some(message) = self.message(shard, &view, now).await? {
                    bytes += message.encoded_len();
                    messages.push(message);
                }
            }
        }
        Ok(messages)
    }

    /// None if it was settled meanwhile.
    async fn message(
        &self,
        shard: ShardId,
        view: &MessageView,
        now: ShardTime,
    ) -> Result<Option<pb::PeekedMessage>, Fault> {
        let mut message = pb::Message::default();
        if self.with_data {
            let Some(body) = self.router.read_body(shard, &view.body).await? else {
                return Ok(None);
            };
            message = content::unpack(body).unwrap_or_default();
        }
        // What is left of both.
        if let MessageState::Delayed { due } = view.state {
            message.delay_ms = due.since(now).0;
        }
        let left = view.expires.map(|expires| expires.since(now).0.max(1));
        message.ttl_ms = left.unwrap_or_default();
        message.key = view
            .key
            .as_ref()
            .map(|key| key.as_str().to_owned())
            .unwrap_or_default();
        message.priority = view.priority.get().into();
        let origin = view.origin.as_ref().map(moved_from);
        Ok(Some(pb::PeekedMessage {
            partition: self.number.0,
            sequence: view.sequence.0,
            message: Some(message),
            state: convert::state(view).into(),
            attempts: view.attempts,
            age_ms: now.since(view.since).0,
            origin: origin.map(|origin| pb::Origin {
                queue: origin.queue_id.to_string(),
                partition: origin.partition,
                sequence: origin.sequence,
                reason: origin.reason,
                attempts: origin.attempts,
            }),
            bytes: view.body.length,
        }))
    }
}
