//! Which messages go into the next request, and whether it waits for the answers to earlier ones.
//!
//! Invariant: only messages that are sent for the first time are pipelined, and only behind such ones. After a refusal
//! or a lost answer, nothing is sent until every request has ended.

use lockstep_proto::queue::v1::{Message, PublishRequest};

use super::{Number, Outbox};
use crate::{lease_time::LeaseTime, queues::producer::PUBLISH_LIMIT};

/// Requests without an answer.
pub(in crate::queues::producer) const MAX_UNDER_WAY: usize = 4;
/// Most messages of a request that the cluster takes.
pub(super) const MAX_MESSAGES: usize = 4_096;
/// Most bytes of a request's messages: what the cluster takes. A message that is larger by its headers
/// goes alone.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// What a message takes in a request beside its own bytes: a tag and a length.
const FRAMING: usize = 8;
/// A request with more messages shows a busy producer, whose next ones cost less if they wait and go together.
const FEW: usize = 4;

/// A request without an answer.
pub(super) struct UnderWay {
    messages: usize,
    /// Its last message, if the next request need not wait.
    open_end: Option<Number>,
}

impl Outbox {
    /// The next request: from the first message on, as many as it takes. None if there is none. Only while no request
    /// is under way.
    pub(in crate::queues::producer) fn request(&mut self, queue: &str) -> Option<PublishRequest> {
        self.request_from(0, queue)
    }

    /// A request that may be sent before those under way are answered, and the number of the message that it follows.
    pub(in crate::queues::producer) fn pipelined(
        &mut self,
        queue: &str,
        now: LeaseTime,
    ) -> Option<(PublishRequest, u64)> {
        let follows = self.open_end()?;
        let from = self.under_way.iter().map(|request| request.messages).sum();
        let next = self.pending.get(from)?;
        // Messages are given up only while no request is under way.
        if next.number.is_some() || next.submission.started + PUBLISH_LIMIT <= now {
            return None;
        }
        Some((self.request_from(from, queue)?, follows.number))
    }

    /// True if a new message would not wait for the requests under way.
    pub(in crate::queues::producer) fn may_pipeline(&self) -> bool {
        self.open_end().is_some()
    }

    fn open_end(&self) -> Option<Number> {
        let last = self.under_way.back()?.open_end?;
        let has_room = self.held == 0 && self.under_way.len() < MAX_UNDER_WAY;
        (has_room && last.producer == self.producer).then_some(last)
    }

    /// True while a request has no answer.
    pub(in crate::queues::producer) fn awaits_answer(&self) -> bool {
        !self.under_way.is_empty()
    }

    pub(super) fn oldest_count(&self) -> usize {
        self.under_way.front().map_or(0, |request| request.messages)
    }

    /// The oldest request has ended, and so many of its messages have to be sent again.
    pub(super) fn end_oldest(&mut self, again: usize) {
        self.under_way.pop_front();
        self.held = if self.awaits_answer() {
            self.held + again
        } else {
            0
        };
    }

    fn request_from(&mut self, from: usize, queue: &str) -> Option<PublishRequest> {
        let mut next = Number {
            producer: self.producer,
            number: self.next_number,
        };
        // Numbers ascend, so the first message has the lowest that is not answered.
        let first = self.pending.front()?.number.unwrap_or(next);
        let (mut messages, mut bytes, mut last) = (Vec::new(), 0, first);
        let (mut is_new, mut is_full) = (true, false);
        for pending in self.pending.range_mut(from..) {
            let number = pending.number.unwrap_or(next);
            bytes += pending.submission.bytes + FRAMING;
            is_full = messages.len() == MAX_MESSAGES || bytes > MAX_BYTES;
            if number.producer != first.producer || (is_full && !messages.is_empty()) {
                break;
            }
            is_new &= pending.number.is_none();
            if pending.number.replace(number).is_none() {
                next.number += 1;
            }
            last = number;
            messages.push(Message {
                number: number.number,
                ..pending.submission.message.clone()
            });
        }
        self.next_number = next.number;
        self.under_way.push_back(UnderWay {
            messages: messages.len(),
            open_end: (is_new && (is_full || messages.len() <= FEW)).then_some(last),
        });
        Some(PublishRequest {
            queue: queue.to_owned(),
            messages,
            producer_id: first.producer,
            answered_below: first.number,
        })
    }
}
