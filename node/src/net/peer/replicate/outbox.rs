//! What waits for the stream to a follower, and for the follower's answers.
//!
//! A request without entries only tells what is committed: a *notice*. There would be as many of them as of entries, and
//! the shard's next entries tell the same. So a notice waits for those; if they do not come, it leaves with another
//! shard's entries, or at last alone. It gets no answer.
//!
//! Invariants: small appends and large ones take turns, so a lock's entry waits for one shard's bodies at most. While
//! the stream moves, a notice leaves, or is replaced, within [`RIPE`] + [`LOOK`] of the first one that it replaces.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use lockstep_model::ShardId;
use lockstep_proto::raft::v2 as pb;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::oneshot,
    time::{Instant, Sleep, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{NO_ANSWER, OnReceipt, Turn};
use crate::{
    net::transport::wake_behind_others, process::adaptive_yield::AdaptiveYield,
    raft::wire::shard_of,
};

/// How long a notice waits for its own shard's entries.
const RIPE: Duration = Duration::from_millis(2);
/// How often ripe notices leave alone. Followers apply entries, and tell those who watch, later by both at most.
const LOOK: Duration = Duration::from_millis(3);
/// A larger append travels alone, because the follower can begin with no part of a message before it has all. Small
/// ones of all 1,024 shards fit into one message.
const SMALL_BYTES: usize = 16 << 10;

/// Entries that wait.
pub(super) struct Append {
    pub(super) request: pb::AppendRequest,
    pub(super) answer: oneshot::Sender<pb::AppendResponse>,
    pub(super) on_receipt: Option<OnReceipt>,
    pub(super) _turn: Turn,
}

/// Entries that have left.
struct Sent {
    shard: ShardId,
    answer: oneshot::Sender<pb::AppendResponse>,
    on_receipt: Option<OnReceipt>,
    /// When they left, or the append before them was answered.
    moved: Instant,
}

/// See the module.
pub(super) struct Outbox {
    /// Once the stream is lost, why.
    state: Mutex<Result<Waiting, String>>,
    /// Cancelled then.
    pub(super) closed: CancellationToken,
}

#[derive(Default)]
struct Waiting {
    /// At most one of each pipeline, in both together.
    small: VecDeque<Append>,
    large: VecDeque<Append>,
    /// The last message had small ones.
    is_turn_of_large: bool,
    /// Each shard's last notice, and since when it has one.
    notices: BTreeMap<ShardId, (Instant, pb::AppendRequest)>,
    /// The next look at them.
    look: Option<Pin<Box<Sleep>>>,
    /// No more than the follower accepts of each shard.
    unanswered: BTreeMap<u64, Sent>,
    last_number: u64,
    last_answer: Option<Instant>,
    /// The task that writes the stream.
    writer: Option<Waker>,
    /// How many small ones there were when it let the tasks run that might add to the next message.
    yielded_at: Option<usize>,
    yields: AdaptiveYield,
}

impl Default for Outbox {
    fn default() -> Self {
        Self {
            state: Mutex::new(Ok(Waiting::default())),
            closed: CancellationToken::new(),
        }
    }
}

impl Outbox {
    pub(super) fn add(&self, append: Append) {
        self.change(|waiting| {
            waiting.notices.remove(&shard_of(&append.request));
            let queue = if append.request.encoded_len() <= SMALL_BYTES {
                &mut waiting.small
            } else {
                &mut waiting.large
            };
            // Pipelines that were given up would pile up behind a stream that does not move.
            queue.retain(|append| !append.answer.is_closed());
            queue.push_back(append);
            true
        });
    }

    pub(super) fn add_notice(&self, request: pb::AppendRequest) {
        self.change(|waiting| {
            let shard = shard_of(&request);
            let since = waiting.notices.get(&shard).map(|(since, _)| *since);
            let notice = (since.unwrap_or_else(Instant::now), request);
            waiting.notices.insert(shard, notice);
            waiting.look.is_none()
        });
    }

    /// Does nothing once the stream is lost. Wakes the writer if `change` says so.
    fn change(&self, change: impl FnOnce(&mut Waiting) -> bool) {
        let writer = match &mut *self.state.lock() {
            Ok(waiting) => change(waiting).then(|| waiting.writer.take()).flatten(),
            Err(_) => None,
        };
        if let Some(writer) = writer {
            writer.wake();
        }
    }

    /// The next message; none once the stream is lost.
    pub(super) fn poll_message(&self, cx: &mut Context<'_>) -> Poll<Option<pb::ReplicateRequest>> {
        let Ok(waiting) = &mut *self.state.lock() else {
            return Poll::Ready(None);
        };
        let small = waiting.small.len();
        if let Some(before) = waiting.yielded_at.take() {
            waiting.yields.record(small > before);
        } else if small > 0 && waiting.yields.should_yield() {
            waiting.yielded_at = Some(small);
            wake_behind_others(cx);
            return Poll::Pending;
        }
        let mut appends = waiting.take_appends();
        let is_due = waiting.poll_look(cx);
        if is_due || !appends.is_empty() {
            appends.extend(waiting.take_ripe_notices());
        }
        if appends.is_empty() {
            waiting.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Some(pb::ReplicateRequest { appends }))
    }

    pub(super) fn take_receipts(&self, numbers: &[u64]) {
        let Ok(waiting) = &mut *self.state.lock() else {
            return;
        };
        for number in numbers {
            let sent = waiting.unanswered.get_mut(number);
            if let Some(on_receipt) = sent.and_then(|sent| sent.on_receipt.take()) {
                on_receipt();
            }
        }
    }

    pub(super) fn hand_out(&self, answers: Vec<pb::NumberedAnswer>) {
        let now = Instant::now();
        self.change(|waiting| {
            for pb::NumberedAnswer { number, answer } in answers {
                let Some(sent) = waiting.unanswered.remove(&number) else {
                    continue;
                };
                // Its pipeline may have been given up.
                let _ = sent.answer.send(answer.unwrap_or_default());
                waiting.last_answer = Some(now);
                if let Some((_, next)) = waiting.unanswered.range_mut(number..).next() {
                    next.moved = now;
                }
            }
            false
        });
    }

    /// See [`super::Pipeline::moved`].
    pub(super) fn moved(&self, shard: ShardId) -> Option<Instant> {
        let state = self.state.lock();
        let waiting = state.as_ref().ok()?;
        let mut moved = None;
        for sent in waiting.unanswered.values() {
            moved = moved.max(Some(sent.moved));
            if sent.shard == shard && !sent.answer.is_closed() {
                return moved;
            }
        }
        waiting.last_answer
    }

    /// Fails all that waits, and all that is added later. The first reason stays.
    pub(super) fn close(&self, why: &str) {
        let mut state = self.state.lock();
        if state.is_ok()
            && let Ok(Waiting {
                writer: Some(writer),
                ..
            }) = std::mem::replace(&mut *state, Err(why.to_owned()))
        {
            writer.wake();
        }
        self.closed.cancel();
    }

    pub(super) fn lost(&self) -> Option<String> {
        self.state.lock().as_ref().err().cloned()
    }
}

impl Waiting {
    /// All small ones, or one that is large.
    fn take_appends(&mut self) -> Vec<pb::NumberedAppend> {
        let is_large = !self.large.is_empty() && (self.is_turn_of_large || self.small.is_empty());
        self.is_turn_of_large = !is_large;
        let taken = if is_large {
            self.large.drain(..1)
        } else {
            self.small.drain(..)
        };
        let numbered = taken.map(|next| {
            self.last_number += 1;
            let sent = Sent {
                shard: shard_of(&next.request),
                answer: next.answer,
                on_receipt: next.on_receipt,
                moved: Instant::now(),
            };
            self.unanswered.insert(self.last_number, sent);
            pb::NumberedAppend {
                number: self.last_number,
                append: Some(next.request),
            }
        });
        numbered.collect()
    }

    /// True if it is time to look at the notices. While there are any, the task is woken for the next look.
    fn poll_look(&mut self, cx: &mut Context<'_>) -> bool {
        let is_over = |look: &mut Pin<Box<Sleep>>| look.as_mut().poll(cx).is_ready();
        let is_due = self.look.take_if(is_over).is_some();
        if self.look.is_none() && !self.notices.is_empty() {
            let look = self.look.insert(Box::pin(sleep(LOOK)));
            if look.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
        is_due
    }

    fn take_ripe_notices(&mut self) -> Vec<pb::NumberedAppend> {
        let mut ripe = Vec::new();
        self.notices.retain(|_, (since, request)| {
            let is_ripe = since.elapsed() >= RIPE;
            if is_ripe {
                ripe.push(pb::NumberedAppend {
                    number: NO_ANSWER,
                    append: Some(std::mem::take(request)),
                });
            }
            !is_ripe
        });
        ripe
    }
}

#[cfg(test)]
mod tests;
