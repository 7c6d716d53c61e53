//! The follower's end of the stream that carries one leader's entries, of all shards.
//!
//! Invariants: a stream is one leader's. Reading it never waits for a replica.

mod unanswered;

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use lockstep_proto::raft::v2 as pb;
use tonic::{Status, Streaming};

use self::unanswered::Unanswered;
use super::{PeerServer, append::append, malformed};
use crate::{
    net::peer::{replicate::NO_ANSWER, sender::Sender},
    raft::wire,
};

/// Messages that are read before the replicas get what they brought.
const READS_PER_TURN: usize = 16;
/// Smaller entries are copied out of the stream's buffer. A larger one takes most of its buffer anyway.
const COPIED_BYTES: usize = 64 << 10;

/// The answers. Whoever reads them does the work.
pub struct Replicating {
    server: PeerServer,
    sender: Sender,
    requests: Streaming<pb::ReplicateRequest>,
    /// Whose stream it is, once it has brought something.
    leader: Option<u64>,
    unanswered: Unanswered,
    /// Those that are yet to be sent.
    receipts: Vec<u64>,
}

impl Replicating {
    pub(super) fn new(
        server: PeerServer,
        sender: Sender,
        requests: Streaming<pb::ReplicateRequest>,
    ) -> Self {
        Self {
            server,
            sender,
            requests,
            leader: None,
            unanswered: Unanswered::default(),
            receipts: Vec::new(),
        }
    }

    fn check_leader(&mut self, request: &pb::AppendRequest) -> Result<(), Status> {
        let named = wire::to_vote(request.vote).map_err(malformed)?;
        let named = named.leader_id.node_id;
        match self.leader {
            Some(leader) if leader == named => Ok(()),
            Some(_) => Err(Status::invalid_argument("a stream is one leader's")),
            None => {
                self.sender.is(named, self.server.router()?.directory())?;
                self.leader = Some(named);
                Ok(())
            }
        }
    }

    fn pass_on(&mut self, numbered: pb::NumberedAppend) -> Result<(), Status> {
        let request = numbered.append.unwrap_or_default();
        self.check_leader(&request)?;
        let (server, number) = (&self.server, numbered.number);
        let mut on_receipt = || {
            if number != NO_ANSWER {
                self.receipts.push(number);
            }
        };
        let carry_out = |request| append(server, with_own_bytes(request), &mut on_receipt);
        self.unanswered.add(number, request, carry_out);
        Ok(())
    }
}

/// Decoded entries are slices of the stream's buffer. A quiet shard keeps its small entries for long, and would keep all
/// the large ones of other shards that came with them.
fn with_own_bytes(mut request: pb::AppendRequest) -> pb::AppendRequest {
    for entry in &mut request.entries {
        if let Some(pb::entry::Payload::Batch(bytes)) = &mut entry.payload
            && bytes.len() < COPIED_BYTES
        {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
    request
}

impl Stream for Replicating {
    type Item = Result<pb::ReplicateResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        for reads in 1..=READS_PER_TURN {
            let Poll::Ready(next) = self.requests.poll_next_unpin(cx) else {
                break;
            };
            let Some(message) = next else {
                return Poll::Ready(None);
            };
            for append in message?.appends {
                self.pass_on(append)?;
            }
            if reads == READS_PER_TURN {
                cx.waker().wake_by_ref();
            }
        }
        let answers = self.unanswered.gather(cx);
        let receipts = std::mem::take(&mut self.receipts);
        if answers.is_empty() && receipts.is_empty() {
            return Poll::Pending;
        }
        Poll::Ready(Some(Ok(pb::ReplicateResponse { answers, receipts })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_does_not_keep_the_buffer_that_it_came_in() {
        let buffer = Bytes::from(vec![7; 1 << 20]);
        let entry = pb::Entry {
            log_id: None,
            payload: Some(pb::entry::Payload::Batch(buffer.slice(..10))),
        };
        let request = pb::AppendRequest {
            entries: vec![entry],
            ..pb::AppendRequest::default()
        };
        let kept = with_own_bytes(request.clone());
        assert_eq!(kept, request);
        drop(request);
        assert!(buffer.is_unique());
    }
}
