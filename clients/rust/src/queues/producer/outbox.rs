//! The messages of a producer that have no answer yet.
//!
//! Invariants: a message keeps its number for as long as a try of it may have been stored, so it is stored
//! once; the cluster is told that numbers are answered only once they are; messages are sent in their
//! order, those that have to be sent again first.

mod requests;

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use lockstep_proto::queue::v1::{Message, PublishResult, publish_result::Result as Answer};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

pub(super) use self::requests::MAX_UNDER_WAY;
use self::requests::UnderWay;
use super::{PUBLISH_LIMIT, Published, failure_log::FailureLog};
use crate::{
    error::{Reason, ServerError},
    lease_time::LeaseTime,
    queues::error::PublishError,
};

/// A message to be sent.
pub(super) struct Submission {
    pub(super) message: Message,
    /// Its length on the wire.
    pub(super) bytes: usize,
    pub(super) started: LeaseTime,
    pub(super) result: oneshot::Sender<Result<Published, PublishError>>,
    pub(super) failures: Arc<FailureLog>,
    /// Given back when it is answered.
    pub(super) room: OwnedSemaphorePermit,
}

struct Pending {
    submission: Submission,
    /// Its place among all messages of this producer.
    ordinal: u64,
    /// By which the cluster knows it; none before it is sent.
    number: Option<Number>,
    /// True if a try of it may have been stored.
    in_doubt: bool,
    /// Why it has to be sent again.
    last: Option<Trouble>,
}

/// What a message is known by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Number {
    producer: u64,
    number: u64,
}

/// Why a try of a message did not do.
#[derive(Clone, Debug)]
enum Trouble {
    /// The cluster said so.
    Refused(ServerError),
    /// Nobody said anything.
    Silence(String),
}

/// What an answer means for a message.
enum Judgement {
    Done(Result<Published, PublishError>),
    /// It has to be sent again.
    Again {
        error: ServerError,
        /// True if this try may have been stored.
        in_doubt: bool,
    },
    /// The cluster has forgotten the producer: it needs another id, and the message a new number.
    Renumber(ServerError),
}

/// See the module.
pub(super) struct Outbox {
    /// The id of messages that are sent for the first time.
    producer: u64,
    next_number: u64,
    next_ordinal: u64,
    /// By ordinal.
    pending: VecDeque<Pending>,
    /// The requests without an answer, the oldest first. Their messages come after the `held` ones.
    under_way: VecDeque<UnderWay>,
    /// How many messages, from the first, are to be sent again once no request is under way.
    held: usize,
    closed: bool,
    /// True if a request may still be on its way to the cluster, although its messages are answered by now.
    has_stray: bool,
}

impl Outbox {
    pub(super) const fn new(producer: u64) -> Self {
        Self {
            producer,
            next_number: 1,
            next_ordinal: 0,
            pending: VecDeque::new(),
            under_way: VecDeque::new(),
            held: 0,
            closed: false,
            has_stray: false,
        }
    }

    /// Takes another id. Only before the first request.
    pub(super) const fn rename(&mut self, producer: u64) {
        self.producer = producer;
    }

    pub(super) fn push(&mut self, submission: Submission) {
        self.pending.push_back(Pending {
            submission,
            ordinal: self.next_ordinal,
            number: None,
            in_doubt: false,
            last: None,
        });
        self.next_ordinal += 1;
    }

    /// Nothing more comes.
    pub(super) const fn close(&mut self) {
        self.closed = true;
    }

    /// True if nothing is left and nothing more comes.
    pub(super) fn is_done(&self) -> bool {
        self.closed && self.pending.is_empty()
    }

    /// The id that the cluster may forget once all is answered. None while only the memory of it keeps a stray request
    /// from being stored again.
    pub(super) fn forgettable(&self) -> Option<u64> {
        (!self.has_stray).then_some(self.producer)
    }

    /// How many messages have no answer.
    pub(super) fn unconfirmed(&self) -> usize {
        self.pending.len()
    }

    /// That of the next message to come.
    pub(super) const fn next_ordinal(&self) -> u64 {
        self.next_ordinal
    }

    /// All messages of lower ordinals are answered.
    pub(super) fn answered_below(&self) -> u64 {
        let first = self.pending.front();
        first.map_or(self.next_ordinal, |first| first.ordinal)
    }

    /// When the first message is given up.
    pub(super) fn expires(&self) -> Option<LeaseTime> {
        let first = self.pending.front()?;
        Some(first.submission.started + PUBLISH_LIMIT)
    }

    /// The oldest request under way was answered, message by message. How long to wait before the next one, if
    /// some have to be sent again. `spare` is a new random id, in case that one is needed.
    pub(super) fn answered(
        &mut self,
        results: Vec<PublishResult>,
        now: LeaseTime,
        spare: u64,
    ) -> Option<Duration> {
        if results.len() != self.oldest_count() {
            self.unanswered("the node answered for another number of messages");
            return Some(Duration::ZERO);
        }
        let judgements = results.into_iter().map(|result| match result.result {
            Some(Answer::Stored(stored)) => Judgement::Done(Ok(Published::Stored {
                partition: stored.partition,
                sequence: stored.sequence,
            })),
            Some(Answer::Duplicate(_)) => Judgement::Done(Ok(Published::Duplicate)),
            Some(Answer::Failure(failure)) => judge(ServerError::from_failure(failure)),
            // Something that a newer server says.
            None => Judgement::Again {
                error: ServerError::protocol("the node's result is of an unknown kind"),
                in_doubt: true,
            },
        });
        let judgements: Vec<_> = judgements.collect();
        self.conclude(judgements, now, spare)
    }

    /// The oldest request under way was refused as a whole; otherwise as [`Self::answered`].
    pub(super) fn refused(
        &mut self,
        error: &ServerError,
        now: LeaseTime,
        spare: u64,
    ) -> Option<Duration> {
        let judgements = (0..self.oldest_count()).map(|_| judge(error.clone()));
        let judgements: Vec<_> = judgements.collect();
        self.conclude(judgements, now, spare)
    }

    /// The oldest request under way may have been carried out, but will not be answered.
    pub(super) fn unanswered(&mut self, words: &str) {
        self.has_stray = true;
        self.hold(words, true);
    }

    /// No node could be asked: the request under way was not sent.
    pub(super) fn unsent(&mut self, words: &str) {
        self.hold(words, false);
    }

    /// All messages of the oldest request have to be sent again.
    fn hold(&mut self, words: &str, in_doubt: bool) {
        let count = self.oldest_count();
        for pending in self.pending.iter_mut().skip(self.held).take(count) {
            pending.in_doubt |= in_doubt;
            pending.last = Some(Trouble::Silence(words.to_owned()));
        }
        self.end_oldest(count);
    }

    /// Gives up the messages that were tried for too long, and the later ones of their keys: stored, those would be
    /// ahead of a message that the caller sends again. Only while no request is under way.
    pub(super) fn expire(&mut self, now: LeaseTime) {
        let mut keys = HashMap::new();
        while self.expires().is_some_and(|expires| expires <= now)
            && let Some(pending) = self.pending.pop_front()
        {
            let key = &pending.submission.message.key;
            if !key.is_empty() && !keys.contains_key(key) {
                keys.insert(key.clone(), pending.last.clone());
            }
            pending.give_up(now);
        }
        if keys.is_empty() {
            return;
        }
        for mut pending in std::mem::take(&mut self.pending) {
            match keys.get(&pending.submission.message.key) {
                Some(last) => {
                    pending.last = pending.last.or_else(|| last.clone());
                    pending.give_up(now);
                }
                None => self.pending.push_back(pending),
            }
        }
    }

    /// `judgements` are those of the oldest request's messages, in their order.
    fn conclude(
        &mut self,
        judgements: Vec<Judgement>,
        now: LeaseTime,
        spare: u64,
    ) -> Option<Duration> {
        let mut again: Vec<Pending> = Vec::new();
        let mut pause = None;
        let mut needs_id = false;
        let held: Vec<_> = self.pending.drain(..self.held).collect();
        for (mut pending, judgement) in self.pending.drain(..judgements.len()).zip(judgements) {
            let error = match judgement {
                // Only a refusal of the message itself holds for an earlier try too.
                Judgement::Done(Err(PublishError::Refused(error)))
                    if pending.in_doubt && error.code != tonic::Code::InvalidArgument =>
                {
                    pending.submission.unknown(&error, now);
                    continue;
                }
                Judgement::Done(result) => {
                    pending.submission.answer(result);
                    continue;
                }
                Judgement::Again { error, in_doubt } => {
                    pending.in_doubt |= in_doubt;
                    self.has_stray |= in_doubt;
                    error
                }
                Judgement::Renumber(error) if pending.in_doubt => {
                    pending.submission.unknown(&error, now);
                    continue;
                }
                Judgement::Renumber(error) => {
                    needs_id = true;
                    pending.number = None;
                    error
                }
            };
            pause = pause.max(Some(error.retry_after.unwrap_or_default()));
            pending.last = match error.reason == Reason::OutOfOrder {
                // If it is given up, its caller needs to know what held up the message before it.
                true => again
                    .last()
                    .or(held.last())
                    .and_then(|before| before.last.clone()),
                false => Some(Trouble::Refused(error)),
            };
            again.push(pending);
        }
        self.end_oldest(again.len());
        for pending in held.into_iter().chain(again).rev() {
            self.pending.push_front(pending);
        }
        if needs_id {
            self.producer = spare;
            self.next_number = 1;
        }
        pause
    }
}

impl Pending {
    fn give_up(self, now: LeaseTime) {
        let after = now - self.submission.started;
        let error = match (self.in_doubt, self.last) {
            (true, last) => PublishError::UnknownOutcome {
                after,
                last: last.map_or_else(String::new, Trouble::into_words),
            },
            (false, Some(Trouble::Refused(error))) => PublishError::Refused(error.given_up()),
            (false, Some(Trouble::Silence(last))) => PublishError::Unreachable { after, last },
            (false, None) => PublishError::Unreachable {
                after,
                last: "earlier messages were not answered".to_owned(),
            },
        };
        self.submission.answer(Err(error));
    }
}

impl Submission {
    fn unknown(self, last: &ServerError, now: LeaseTime) {
        let (after, last) = (now - self.started, last.to_string());
        self.answer(Err(PublishError::UnknownOutcome { after, last }));
    }

    fn answer(self, result: Result<Published, PublishError>) {
        drop(self.room);
        if let Err(Err(error)) = self.result.send(result) {
            self.failures.add(error);
        }
    }
}

impl Trouble {
    fn into_words(self) -> String {
        match self {
            Self::Refused(error) => error.to_string(),
            Self::Silence(words) => words,
        }
    }
}

fn judge(error: ServerError) -> Judgement {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others are told as they are, or pass"
    )]
    match error.reason {
        Reason::UnknownOutcome => Judgement::Again {
            error,
            in_doubt: true,
        },
        Reason::ProducerForgotten => Judgement::Renumber(error),
        _ if error.may_pass() => Judgement::Again {
            error,
            in_doubt: false,
        },
        _ => Judgement::Done(Err(error.into())),
    }
}

#[cfg(test)]
mod tests;
