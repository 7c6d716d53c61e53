//! Peeking at all partitions of a queue at once, the oldest message first.
//!
//! Invariants: each partition's messages come in their order, and none twice; only the bodies on the page are read.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Instant,
};

use futures::future::try_join_all;
use lockstep_model::{
    ShardTime,
    queue::{
        ErrorText,
        command::DeathReason,
        id::{PartitionNumber, Sequence},
        query::{MessageState, MessageView},
    },
};
use lockstep_proto::queue::v1 as pb;
use prost::Message as _;

use super::{ENOUGH, LONG_ENOUGH, Names, Peek, Queue, view};
use crate::{cluster::router::Router, error::fault::Fault};

/// Most messages on a page: each of up to 1,024 partitions is asked for that many.
const MAX_LIMIT: u32 = 100;
const DEFAULT_LIMIT: u32 = 10;

/// The last sequence that was shown of each partition.
type Cursor = BTreeMap<u32, u64>;

/// The next messages of one partition.
struct Candidates<'a> {
    peek: Peek<'a>,
    /// By its shard's clock. Shards' clocks differ, so only ages compare.
    now: ShardTime,
    views: VecDeque<(MessageView, Option<ErrorText>)>,
}

/// One page.
pub(in crate::service::queues) async fn page(
    router: &Router,
    queue: &Queue,
    request: &pb::PeekQueueRequest,
) -> Result<pb::PeekQueueResponse, Fault> {
    let limit = match request.limit {
        0 => DEFAULT_LIMIT,
        limit @ 1..=MAX_LIMIT => limit,
        _ => {
            return Err(Fault::invalid(
                "limit",
                format!("must be at most {MAX_LIMIT}"),
            ));
        }
    };
    let began = Instant::now();
    let mut cursor = parse(&request.page_token)?;
    // One more than the page takes, to know whether there is a next page.
    let mut all = candidates(router, queue, &cursor, limit + 1, request.dead_only).await?;
    let (mut messages, mut bytes, mut names) = (Vec::new(), 0, Names::new());
    for _ in 0..limit {
        if bytes >= ENOUGH || (!messages.is_empty() && began.elapsed() > LONG_ENOUGH) {
            break;
        }
        let heads = all.iter_mut().filter_map(|one| {
            let age = one.now.since(one.views.front()?.0.since).0;
            Some((age, one))
        });
        let oldest = heads.min_by_key(|(age, _)| std::cmp::Reverse(*age));
        let Some((_, from)) = oldest else { break };
        let Some((view, error)) = from.views.pop_front() else {
            break;
        };
        cursor.insert(from.peek.number.0, view.sequence.0);
        let shard = queue.shard_of(from.peek.number);
        let read = from
            .peek
            .message(shard, (&view, error), from.now, &mut names);
        if let Some(peeked) = read.await? {
            let message = excerpt(peeked, view.state, request.max_data_bytes);
            bytes += message.encoded_len();
            messages.push(message);
        }
    }
    let more = all.iter().any(|one| !one.views.is_empty());
    Ok(pb::PeekQueueResponse {
        messages,
        next_page_token: if more { token(&cursor) } else { String::new() },
    })
}

async fn candidates<'a>(
    router: &'a Router,
    queue: &'a Queue,
    cursor: &Cursor,
    limit: u32,
    dead_only: bool,
) -> Result<Vec<Candidates<'a>>, Fault> {
    let mut shards: Vec<_> = queue.partitions().map(|one| queue.shard_of(one)).collect();
    shards.sort_unstable();
    shards.dedup();
    let views = shards
        .into_iter()
        .map(|shard| view(router, queue.record.queue, shard));
    let mut used: Vec<(PartitionNumber, ShardTime)> = Vec::new();
    for view in try_join_all(views).await?.into_iter().flatten() {
        let filled = view.partitions.iter().filter(|one| one.counts.length() > 0);
        used.extend(filled.map(|one| (one.partition.number, view.now)));
    }
    let mut pages = Vec::with_capacity(used.len());
    for (number, now) in used {
        let peek = Peek {
            router,
            queue,
            number,
            with_data: true,
            dead_only,
        };
        let after = Sequence(cursor.get(&number.0).copied().unwrap_or_default());
        pages.push(async move {
            let views = peek
                .page(queue.shard_of(number), after, limit)
                .await?
                .into();
            Ok::<_, Fault>(Candidates { peek, now, views })
        });
    }
    try_join_all(pages).await
}

fn excerpt(
    mut peeked: pb::PeekedMessage,
    state: MessageState,
    max_bytes: u32,
) -> pb::MessageExcerpt {
    let mut data_bytes = 0;
    if let Some(message) = &mut peeked.message {
        data_bytes = u32::try_from(message.data.len()).unwrap_or(u32::MAX);
        if let Some(start) = message
            .data
            .get(..max_bytes as usize)
            .filter(|_| max_bytes > 0)
        {
            // A copy, so that the page does not keep whole bodies in memory.
            message.data = bytes::Bytes::copy_from_slice(start);
        }
    }
    let dead_reason = match state {
        MessageState::Dead {
            reason: DeathReason::MaxDeliveries,
        } => "MAX_DELIVERIES",
        MessageState::Dead {
            reason: DeathReason::Rejected,
        } => "REJECTED",
        MessageState::Ready
        | MessageState::Delayed { .. }
        | MessageState::Leased { .. }
        | MessageState::Moving { .. } => {
            let reason = peeked.origin.as_ref().map(|origin| origin.reason.as_str());
            reason
                .filter(|reason| *reason != "REDRIVEN")
                .unwrap_or_default()
        }
    };
    pb::MessageExcerpt {
        dead_reason: dead_reason.to_owned(),
        data_bytes,
        peeked: Some(peeked),
    }
}

fn token(cursor: &Cursor) -> String {
    let parts = cursor
        .iter()
        .map(|(partition, sequence)| format!("{partition}-{sequence}"));
    parts.collect::<Vec<_>>().join(".")
}

fn parse(token: &str) -> Result<Cursor, Fault> {
    let parts = token.split_terminator('.').map(|part| {
        let (partition, sequence) = part.split_once('-')?;
        Some((partition.parse().ok()?, sequence.parse().ok()?))
    });
    let cursor: Option<Cursor> = parts.collect();
    cursor.ok_or_else(|| Fault::invalid("page_token", "must come from an earlier response"))
}
