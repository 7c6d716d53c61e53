//! Operations that have no answer yet.
//!
//! Invariants: a write keeps its identity for as long as it is tried, so it takes effect once; every operation
//! is answered within the limit; and reads share messages with reads alone, so that none waits until
//! somebody else's write is committed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use lockstep_proto::cache::v1::{
    ExecuteRequest, ExecuteStreamRequest, ExecuteStreamResponse, Failure, Identity, KeyRouting,
    Operation, OperationResult, execute_stream_response::Outcome, operation::Operation as Work,
    operation_result::Result as Answer,
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::node_clock::NodeClock;
use crate::{
    backoff,
    error::{Reason, ServerError, cache::CacheError},
    lease_time::LeaseTime,
    millis::to_millis,
};

/// Most messages under way of reads, and of writes: a few slow ones do not hold up the others, and under load
/// operations gather in larger messages.
pub(super) const WINDOW: usize = 16;
/// Most operations of a message that the cluster takes.
const MAX_OPERATIONS: usize = 1_000;
/// Most operations for which a message gets room at once: they may turn out to be of other namespaces.
const RESERVED_OPERATIONS: usize = 64;
/// Most bytes of a message's keys and values; an operation that is larger goes alone.
const MAX_BYTES: usize = 1 << 20;
/// After so many refusals for want of a leader, another node may know better.
const MAX_REFUSALS: u32 = 3;

/// An operation to be sent.
pub(super) struct Submission {
    pub(super) namespace: Arc<str>,
    /// Without an identity.
    pub(super) operation: Operation,
    /// The length of its key and its values.
    pub(super) bytes: usize,
    pub(super) started: LeaseTime,
    pub(super) answer: oneshot::Sender<Result<Answer, CacheError>>,
    /// Given back when it is answered.
    pub(super) room: OwnedSemaphorePermit,
}

struct Pending {
    submission: Submission,
    lane: Lane,
    /// True if a try of it may have taken effect.
    in_doubt: bool,
    /// True while a try has no answer. If it is given up meanwhile, that try may still take effect.
    is_under_way: bool,
    /// How often it was tried in vain.
    failures: u32,
    /// True if its message was refused for the sake of one of its operations, perhaps this one.
    is_suspect: bool,
    last: Trouble,
}

/// Why there is no answer yet.
#[derive(Clone, Debug)]
enum Trouble {
    /// The cluster said so.
    Refused(ServerError),
    /// Nobody said anything.
    Silence(String),
    /// It has not failed yet.
    Unsent,
}

/// What shares messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    Reads,
    Writes,
}

struct Waiting {
    /// The serials of those to be sent, and of some that are answered meanwhile.
    serials: VecDeque<u64>,
    /// Messages that have no answer yet.
    under_way: usize,
}

struct Message {
    lane: Lane,
    sent: LeaseTime,
    /// Of its operations, until their results have come.
    serials: Vec<Option<u64>>,
}

/// See the module.
pub(super) struct Outbox {
    /// By which the cluster knows this client.
    client: u64,
    next_serial: u64,
    next_request: u64,
    limit: Duration,
    /// By serial, and so by age.
    pending: BTreeMap<u64, Pending>,
    reads: Waiting,
    writes: Waiting,
    /// By request.
    under_way: BTreeMap<u64, Message>,
    /// Those that are sent again at a later time.
    resting: BTreeSet<(LeaseTime, u64)>,
    /// Of the node to which messages go; none if there is no stream.
    clock: Option<NodeClock>,
    /// Operations that were answered since the last message was sent.
    concluded: usize,
}

impl Outbox {
    /// `client` is a random number, and `limit` how long an operation is tried.
    pub(super) const fn new(client: u64, limit: Duration) -> Self {
        Self {
            client,
            next_serial: 1,
            next_request: 1,
            limit,
            pending: BTreeMap::new(),
            reads: Waiting::new(),
            writes: Waiting::new(),
            under_way: BTreeMap::new(),
            resting: BTreeSet::new(),
            clock: None,
            concluded: 0,
        }
    }

    /// A node has just answered that it takes messages.
    pub(super) const fn opened(&mut self, now: LeaseTime) {
        self.clock = Some(NodeClock::begin(now));
    }

    pub(super) fn push(&mut self, submission: Submission) {
        let lane = match submission.operation.operation {
            Some(Work::Get(_)) => Lane::Reads,
            Some(Work::Put(_) | Work::Delete(_) | Work::Increment(_) | Work::Touch(_)) | None => {
                Lane::Writes
            }
        };
        let serial = self.next_serial;
        self.next_serial += 1;
        self.waiting(lane).serials.push_back(serial);
        self.pending.insert(
            serial,
            Pending {
                submission,
                lane,
                in_doubt: false,
                is_under_way: false,
                failures: 0,
                is_suspect: false,
                last: Trouble::Unsent,
            },
        );
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// When the first operation is given up.
    pub(super) fn expires(&self) -> Option<LeaseTime> {
        let (_, first) = self.pending.first_key_value()?;
        Some(first.submission.started + self.limit)
    }

    /// When something is to be done next, if nothing else happens before.
    pub(super) fn due(&self) -> Option<LeaseTime> {
        let rested = self.resting.first().map(|(until, _)| *until);
        self.expires().into_iter().chain(rested).min()
    }

    /// When the message was sent that is without an answer for longest.
    pub(super) fn waits_since(&self) -> Option<LeaseTime> {
        let (_, oldest) = self.under_way.first_key_value()?;
        Some(oldest.sent)
    }

    /// True if a message could be sent, and other callers may be about to add to it.
    pub(super) fn expects_more(&self) -> bool {
        let is_ready = |lane: &Waiting| !lane.serials.is_empty() && lane.under_way < WINDOW;
        (self.pending.len() > 1 || self.concluded > 1)
            && (is_ready(&self.reads) || is_ready(&self.writes))
    }

    /// The next message, if there is one to be sent now.
    pub(super) fn next(&mut self, now: LeaseTime) -> Option<ExecuteStreamRequest> {
        while let Some((until, serial)) = self.resting.first().copied()
            && until <= now
        {
            self.resting.pop_first();
            if let Some(lane) = self.pending.get(&serial).map(|pending| pending.lane) {
                self.waiting(lane).serials.push_front(serial);
            }
        }
        let message = self.gather(Lane::Reads, now);
        let (lane, serials, execute) = message.or_else(|| self.gather(Lane::Writes, now))?;
        let request_id = self.next_request;
        self.next_request += 1;
        self.concluded = 0;
        self.waiting(lane).under_way += 1;
        let message = Message {
            lane,
            sent: now,
            serials: serials.into_iter().map(Some).collect(),
        };
        self.under_way.insert(request_id, message);
        Some(ExecuteStreamRequest {
            request_id,
            execute: Some(execute),
            sent_ms: self.clock.map(|clock| clock.millis(now)),
            allow_parts: true,
        })
    }

    /// A message of the first operations that wait: as many of one namespace as it takes.
    fn gather(&mut self, lane: Lane, now: LeaseTime) -> Option<(Lane, Vec<u64>, ExecuteRequest)> {
        let (waiting, pending) = match lane {
            Lane::Reads => (&mut self.reads, &mut self.pending),
            Lane::Writes => (&mut self.writes, &mut self.pending),
        };
        if waiting.under_way >= WINDOW {
            return None;
        }
        let mut serials = Vec::new();
        let mut execute = ExecuteRequest::default();
        execute
            .operations
            .reserve(waiting.serials.len().min(RESERVED_OPERATIONS));
        let (mut bytes, mut most) = (0, MAX_OPERATIONS);
        while let Some(serial) = waiting.serials.front().copied() {
            let Some(next) = pending.get_mut(&serial) else {
                waiting.serials.pop_front();
                continue;
            };
            if next.is_unwanted() {
                waiting.serials.pop_front();
                pending.remove(&serial);
                continue;
            }
            bytes += next.submission.bytes;
            most = most.min(next.company());
            let is_first = serials.is_empty();
            let fits = *execute.namespace == *next.submission.namespace
                && serials.len() < most
                && bytes <= MAX_BYTES;
            if !is_first && !fits {
                break;
            }
            if is_first {
                execute.namespace = next.submission.namespace.to_string();
            }
            let identity = (lane == Lane::Writes).then_some(Identity {
                client_id: self.client,
                serial,
                is_repeat: next.in_doubt,
                // 0 would stand for the longest.
                patience_ms: to_millis(next.submission.started + self.limit - now).max(1),
            });
            execute.operations.push(Operation {
                identity,
                ..next.submission.operation.clone()
            });
            next.is_under_way = true;
            serials.push(serial);
            waiting.serials.pop_front();
        }
        (!serials.is_empty()).then_some((lane, serials, execute))
    }

    /// An answer came. Returns why another node should be asked, if so.
    pub(super) fn answered(
        &mut self,
        response: ExecuteStreamResponse,
        now: LeaseTime,
    ) -> Option<String> {
        if let Some(clock) = &mut self.clock {
            clock.hear(Duration::from_millis(response.now_ms), now);
        }
        let (lane, serials) = self.take_answered(&response)?;
        let results = match response.outcome {
            Some(Outcome::Executed(executed)) if executed.results.len() == serials.len() => {
                executed.results
            }
            Some(Outcome::Failure(failure)) if serials.len() > 1 && is_of_one(&failure) => {
                self.separate(lane, &serials);
                return None;
            }
            Some(Outcome::Failure(failure)) => {
                let result = OperationResult {
                    result: Some(Answer::Failure(failure)),
                };
                vec![result; serials.len()]
            }
            Some(Outcome::Executed(_)) | None => vec![OperationResult::default(); serials.len()],
        };
        let mut elsewhere = None;
        for (serial, result) in serials.into_iter().zip(results) {
            match result.result {
                Some(Answer::Failure(failure)) => {
                    let error = ServerError::from_cache(failure);
                    elsewhere = self.refused(serial, error, now).or(elsewhere);
                }
                Some(answer) => self.conclude(serial, Ok(answer)),
                // Something that a newer server says.
                None => {
                    let words = "the node's reply is of an unknown kind";
                    self.again(serial, Trouble::Silence(words.to_owned()), true, now);
                }
            }
        }
        elsewhere
    }

    /// The operations that an answer is about. With the last of them, their message is no longer under way.
    fn take_answered(&mut self, response: &ExecuteStreamResponse) -> Option<(Lane, Vec<u64>)> {
        let message = self.under_way.get_mut(&response.request_id)?;
        let (lane, left) = (message.lane, &mut message.serials);
        let serials = if response.indexes.is_empty() {
            left.drain(..).flatten().collect()
        } else {
            let indexes = response.indexes.iter();
            indexes
                .filter_map(|at| left.get_mut(*at as usize)?.take())
                .collect()
        };
        if left.iter().all(Option::is_none) {
            self.under_way.remove(&response.request_id);
            self.waiting(lane).under_way -= 1;
        }
        Some((lane, serials))
    }

    /// The namespace of the writes that an answer is about, and where its keys have their homes.
    pub(super) fn routing(
        &self,
        response: &ExecuteStreamResponse,
    ) -> Option<(Arc<str>, KeyRouting)> {
        let message = self.under_way.get(&response.request_id)?;
        let (Lane::Writes, Some(Outcome::Executed(executed))) = (message.lane, &response.outcome)
        else {
            return None;
        };
        let pending = message
            .serials
            .iter()
            .flatten()
            .find_map(|serial| self.pending.get(serial))?;
        Some((Arc::clone(&pending.submission.namespace), executed.routing?))
    }

    /// One of these was refused, and so none was carried out: each is sent alone.
    fn separate(&mut self, lane: Lane, serials: &[u64]) {
        for serial in serials.iter().rev() {
            if let Some(pending) = self.pending.get_mut(serial) {
                pending.is_suspect = true;
                pending.is_under_way = false;
                self.waiting(lane).serials.push_front(*serial);
            }
        }
    }

    /// An operation was refused. Returns why another node should be asked, if so.
    fn refused(&mut self, serial: u64, error: ServerError, now: LeaseTime) -> Option<String> {
        let pending = self.pending.get(&serial)?;
        let (after, failures) = (now - pending.submission.started, pending.failures);
        let was_in_doubt = pending.in_doubt && pending.lane == Lane::Writes;
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the others are told as they are, or pass"
        )]
        let elsewhere = match error.reason {
            Reason::OutcomeForgotten => {
                let last = error.to_string();
                self.conclude(serial, Err(CacheError::UnknownOutcome { after, last }));
                return None;
            }
            Reason::ShuttingDown | Reason::NotInCluster => true,
            Reason::NoLeader => failures >= MAX_REFUSALS,
            _ if error.may_pass() => false,
            _ => {
                let error = if was_in_doubt {
                    error.in_doubt()
                } else {
                    error
                };
                self.conclude(serial, Err(error.into()));
                return None;
            }
        };
        let words = elsewhere.then(|| error.to_string());
        let in_doubt = error.reason == Reason::UnknownOutcome;
        self.again(serial, Trouble::Refused(error), in_doubt, now);
        words
    }

    /// The stream has ended: what is under way may or may not have been done.
    pub(super) fn lost(&mut self, words: &str) {
        self.clock = None;
        self.reads.under_way = 0;
        self.writes.under_way = 0;
        // The oldest goes first when they are sent again.
        for (_, message) in std::mem::take(&mut self.under_way).into_iter().rev() {
            for serial in message.serials.into_iter().flatten().rev() {
                if let Some(pending) = self.pending.get_mut(&serial) {
                    pending.fail(Trouble::Silence(words.to_owned()), true);
                    self.waiting(message.lane).serials.push_front(serial);
                }
            }
        }
    }

    /// No node could be asked.
    pub(super) fn unsent(&mut self, words: &str) {
        for pending in self.pending.values_mut() {
            pending.last = Trouble::Silence(words.to_owned());
        }
    }

    /// The cluster takes no operations at all.
    pub(super) fn refuse_all(&mut self, error: &ServerError, now: LeaseTime) {
        for (_, mut pending) in std::mem::take(&mut self.pending) {
            pending.last = Trouble::Refused(error.clone());
            pending.give_up(now);
        }
    }

    /// Gives up what was tried for too long.
    pub(super) fn expire(&mut self, now: LeaseTime) {
        while let Some(first) = self.pending.first_entry()
            && first.get().submission.started + self.limit <= now
        {
            first.remove().give_up(now);
        }
    }

    /// It has to be sent again, after a pause.
    fn again(&mut self, serial: u64, trouble: Trouble, in_doubt: bool, now: LeaseTime) {
        if let Some(pending) = self.pending.get_mut(&serial) {
            let least = trouble.retry_after();
            pending.fail(trouble, in_doubt);
            let pause = backoff::pause(pending.failures).max(least);
            self.resting.insert((now + pause, serial));
        }
    }

    fn conclude(&mut self, serial: u64, result: Result<Answer, CacheError>) {
        if let Some(pending) = self.pending.remove(&serial) {
            self.concluded += 1;
            pending.submission.conclude(result);
        }
    }

    const fn waiting(&mut self, lane: Lane) -> &mut Waiting {
        match lane {
            Lane::Reads => &mut self.reads,
            Lane::Writes => &mut self.writes,
        }
    }
}

impl Waiting {
    const fn new() -> Self {
        Self {
            serials: VecDeque::new(),
            under_way: 0,
        }
    }
}

impl Submission {
    fn conclude(self, result: Result<Answer, CacheError>) {
        drop(self.room);
        // Whoever does not wait any more need not know.
        let _nobody = self.answer.send(result);
    }
}

impl Pending {
    /// True if nobody waits for it, and it was never sent or changes nothing.
    fn is_unwanted(&self) -> bool {
        let is_harmless = self.lane == Lane::Reads || !self.in_doubt;
        is_harmless && self.submission.answer.is_closed()
    }

    /// Most operations of its message. Reads that failed go with fewer others: together their values may be
    /// more than an answer holds.
    fn company(&self) -> usize {
        match self.lane {
            _ if self.is_suspect => 1,
            Lane::Reads => MAX_OPERATIONS >> (4 * self.failures.min(3)),
            Lane::Writes => MAX_OPERATIONS,
        }
    }

    /// A try was in vain; `in_doubt` says whether it may have taken effect.
    fn fail(&mut self, trouble: Trouble, in_doubt: bool) {
        self.failures += 1;
        self.is_under_way = false;
        self.in_doubt |= in_doubt;
        self.last = trouble;
    }

    fn give_up(self, now: LeaseTime) {
        let after = now - self.submission.started;
        let last = match self.last {
            Trouble::Unsent if self.is_under_way => Trouble::Silence("it was sent".to_owned()),
            last @ (Trouble::Refused(_) | Trouble::Silence(_) | Trouble::Unsent) => last,
        };
        let may_have_run = self.in_doubt || self.is_under_way;
        let error = match (may_have_run && self.lane == Lane::Writes, last) {
            (true, last) => CacheError::UnknownOutcome {
                after,
                last: last.into_words(),
            },
            (false, Trouble::Refused(error)) => CacheError::Refused(error.given_up()),
            (false, last @ (Trouble::Silence(_) | Trouble::Unsent)) => CacheError::Unreachable {
                after,
                last: last.into_words(),
            },
        };
        self.submission.conclude(Err(error));
    }
}

impl Trouble {
    fn retry_after(&self) -> Duration {
        match self {
            Self::Refused(error) => error.retry_after.unwrap_or_default(),
            Self::Silence(_) | Self::Unsent => Duration::ZERO,
        }
    }

    fn into_words(self) -> String {
        match self {
            Self::Refused(error) => error.to_string(),
            Self::Silence(words) => words,
            Self::Unsent => "it was not sent".to_owned(),
        }
    }
}

/// True if a message was refused for the sake of a single operation, such as a value that is too large.
fn is_of_one(failure: &Failure) -> bool {
    let reason = Reason::parse(&failure.reason);
    let is_of_a_fence = failure.metadata.contains_key("lock");
    is_of_a_fence || matches!(reason, Reason::InvalidArgument | Reason::ValueTooLarge)
}

#[cfg(test)]
mod tests;
