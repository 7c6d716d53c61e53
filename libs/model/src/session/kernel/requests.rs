//! Exactly-once: the state of each request of a session in a shard.
//!
//! Invariants: a serial stands for one operation, and gets one answer however often it is sent. A
//! request is waiting, answered, or forgotten, never two of these, and at most [`MAX_IN_FLIGHT`]
//! are remembered. After Raft's client sessions (Ongaro, "Consensus: Bridging Theory and Practice",
//! 2014, section 6.3).

use std::collections::{BTreeMap, VecDeque, btree_map::Entry};

use super::{Stored, acked::Acked};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, bounded_list, check_bounds, fields},
    collections::allocation::{Tally, free_if_empty, grown_list, list, map},
    session::SessionRefusal,
    types::{
        id::{FencingToken, Serial},
        request::{AckedRanges, SerialRange},
    },
};

/// Most requests of a session in one shard that wait or have an answer kept. A client that
/// acknowledges what it reads stays far below; one that does not cannot fill the memory.
pub const MAX_IN_FLIGHT: usize = 4_096;
/// Most abandoned acquisitions without a client's serial that a shard remembers: the node that took
/// each one undoes it, at once or when the shard has a leader again.
pub const MAX_ABANDONED: usize = 64;

/// Most grants under serials that nodes assigned that a shard notes for a session: those whose answers can have been
/// lost with the last leader. Any older ones end with the session.
pub const MAX_NOTED: usize = 64;

/// The requests of a session in a shard.
#[derive(Clone, Debug)]
pub(crate) struct Requests<R> {
    pub(crate) acked: Acked,
    /// Requests that a service still has to answer, with the fingerprints of their contents.
    pub(crate) pending: BTreeMap<Serial, u64>,
    answers: BTreeMap<Serial, Answered<R>>,
    /// Abandoned acquisitions with serials that nodes assigned, latest last.
    pub(crate) abandoned: VecDeque<Serial>,
    /// What owners with a name were granted under serials that nodes assigned, latest last. It is part of
    /// the session's encoding.
    noted: VecDeque<Noted>,
    /// What the answers and the noted grants point to.
    allocated: Tally,
}

type Noted = (Serial, Vec<FencingToken>);

/// A request whose answer is kept.
#[derive(Clone, Debug)]
pub(crate) struct Answered<R> {
    /// The fingerprint of its content; `None` if it was abandoned before it arrived.
    pub(crate) fingerprint: Option<u64>,
    pub(crate) reply: R,
}

/// How far an operation had come when it was abandoned.
pub(crate) enum Abandoned<R> {
    /// Nothing to undo: its client has the answer, or it was already refused or abandoned.
    Over,
    /// It had not arrived, and will be refused. For a serial that a node assigned, its earlier
    /// answer is unknown.
    Unknown,
    /// It waits.
    Waiting,
    /// Under a serial that a node assigned it was granted these.
    Noted(Vec<FencingToken>),
    /// It had this answer, which the refusal has replaced.
    Answered(R),
    /// No room is left to remember it.
    NoRoom,
}

/// What to do with a request.
pub(crate) enum Admission<R> {
    /// Do it.
    New,
    /// It is waiting already.
    Waiting,
    /// This is the answer.
    Answered(R),
}

impl<R> Requests<R> {
    pub(super) const fn noted(&self) -> &VecDeque<Noted> {
        &self.noted
    }
}

impl<R: Stored> Requests<R> {
    pub(crate) fn new() -> Self {
        Self {
            acked: Acked::default(),
            pending: BTreeMap::new(),
            answers: BTreeMap::new(),
            abandoned: VecDeque::new(),
            noted: VecDeque::new(),
            allocated: Tally(0),
        }
    }

    pub(super) fn answer_count(&self) -> usize {
        self.answers.len()
    }

    /// About how many bytes of memory they take beside the session's row.
    pub(super) fn memory(&self) -> u64 {
        map::<Serial, Serial>(self.acked.ranges().len())
            + map::<Serial, u64>(self.pending.len())
            + map::<Serial, Answered<R>>(self.answers.len())
            + grown_list::<Serial>(self.abandoned.len())
            + grown_list::<Noted>(self.noted.len())
            + self.allocated.0
    }

    /// See [`free_if_empty`].
    pub(super) fn free_empty_maps(&mut self) {
        self.acked.free_empty_map();
        free_if_empty(&mut self.pending);
        free_if_empty(&mut self.answers);
    }

    fn remove_answer(&mut self, serial: Serial) {
        if let Some(answered) = self.answers.remove(&serial) {
            self.allocated.subtract(answered.reply.memory());
        }
    }

    fn remove_noted(&mut self, at: usize) -> Option<Vec<FencingToken>> {
        let (_, tokens) = self.noted.remove(at)?;
        self.allocated.subtract(list::<FencingToken>(tokens.len()));
        Some(tokens)
    }

    /// Decides about a request, and forgets the answers that it acknowledges. `may_wait`: whether
    /// it might have to wait.
    pub(crate) fn admit(
        &mut self,
        serial: Serial,
        acked_below: Serial,
        acked: AckedRanges,
        fingerprint: u64,
        may_wait: bool,
    ) -> Admission<R> {
        self.forget(acked_below, acked);
        if let Some(first) = self.pending.get(&serial) {
            return if *first == fingerprint {
                Admission::Waiting
            } else {
                Admission::Answered(R::from(SessionRefusal::SerialReused { serial: serial.0 }))
            };
        }
        if let Some(answered) = self.answers.get(&serial) {
            let first = answered.fingerprint.unwrap_or(fingerprint);
            return Admission::Answered(if first == fingerprint {
                answered.reply.clone()
            } else {
                R::from(SessionRefusal::SerialReused { serial: serial.0 })
            });
        }
        if self.acked.contains(serial) {
            return Admission::Answered(R::from(SessionRefusal::SerialForgotten {
                serial: serial.0,
                acked_below: self.acked.below.0,
            }));
        }
        if self.abandoned.contains(&serial) {
            let serial = serial.0;
            return Admission::Answered(R::from(SessionRefusal::Abandoned { serial }));
        }
        // A request that leaves nothing behind is admitted even then: it may be the release that
        // all others wait for.
        let is_kept = may_wait || !serial.is_ephemeral();
        if is_kept && self.is_full() {
            let limit = MAX_IN_FLIGHT;
            return Admission::Answered(R::from(SessionRefusal::TooManyInFlight { limit }));
        }
        Admission::New
    }

    /// Keeps an answer for repetitions, unless its serial is ephemeral or already acknowledged.
    pub(crate) fn keep(&mut self, serial: Serial, fingerprint: u64, reply: &R) {
        if !serial.is_ephemeral() && !self.acked.contains(serial) {
            let answered = Answered {
                fingerprint: Some(fingerprint),
                reply: reply.clone(),
            };
            let old = self.answers.insert(serial, answered);
            let old = old.map_or(0, |it| it.reply.memory());
            self.allocated.resize(old, reply.memory());
        }
    }

    /// Records that an operation is over, and returns how far it had come. From now on a repetition
    /// gets `refusal`. The service has to end the wait or undo the answer. An answer stays unless it `needs_undo`.
    pub(crate) fn abandon(
        &mut self,
        serial: Serial,
        refusal: R,
        needs_undo: impl FnOnce(&R) -> bool,
    ) -> Abandoned<R> {
        if self.pending.contains_key(&serial) {
            return Abandoned::Waiting;
        }
        if serial.is_ephemeral() {
            return self.abandon_ephemeral(serial);
        }
        if self.acked.contains(serial) {
            return Abandoned::Over;
        }
        let (is_full, bytes) = (self.is_full(), refusal.memory());
        match self.answers.entry(serial) {
            Entry::Occupied(answered) if needs_undo(&answered.get().reply) => {
                let old = std::mem::replace(&mut answered.into_mut().reply, refusal);
                self.allocated.resize(old.memory(), bytes);
                Abandoned::Answered(old)
            }
            Entry::Occupied(_) => Abandoned::Over,
            Entry::Vacant(_) if is_full => Abandoned::NoRoom,
            Entry::Vacant(place) => {
                place.insert(Answered {
                    fingerprint: None,
                    reply: refusal,
                });
                self.allocated.add(bytes);
                Abandoned::Unknown
            }
        }
    }

    /// No answers are kept for these; only the latest serials and grants are remembered.
    fn abandon_ephemeral(&mut self, serial: Serial) -> Abandoned<R> {
        if self.abandoned.contains(&serial) {
            return Abandoned::Over;
        }
        if self.abandoned.len() >= MAX_ABANDONED {
            self.abandoned.pop_front();
        }
        self.abandoned.push_back(serial);
        let noted = self.noted.iter().position(|(of, _)| *of == serial);
        let tokens = noted.and_then(|at| self.remove_noted(at));
        tokens.map_or(Abandoned::Unknown, Abandoned::Noted)
    }

    /// Notes what was granted under a serial that a node assigned.
    pub(crate) fn note(&mut self, serial: Serial, tokens: Vec<FencingToken>) {
        if self.noted.len() >= MAX_NOTED {
            self.remove_noted(0);
        }
        self.allocated.add(list::<FencingToken>(tokens.len()));
        self.noted.push_back((serial, tokens));
    }

    fn is_full(&self) -> bool {
        self.pending.len() + self.answers.len() >= MAX_IN_FLIGHT
    }

    /// If no room is left, forgets half of the older half of the answers: last those that are `needed`. False if
    /// all requests wait.
    pub(crate) fn make_room(&mut self, needed: impl Fn(&R) -> bool) -> bool {
        if self.is_full() {
            let older = self.answers.iter().take(self.answers.len().div_ceil(2));
            let mut older: Vec<(bool, Serial)> = older
                .map(|(serial, answered)| (needed(&answered.reply), *serial))
                .collect();
            older.sort_unstable();
            older.truncate(older.len().div_ceil(2));
            self.forget_each(older.into_iter().map(|(_, serial)| serial));
        }
        !self.is_full()
    }

    /// Treats these serials as acknowledged. None of them may be waiting.
    pub(crate) fn forget_each(&mut self, serials: impl IntoIterator<Item = Serial>) {
        for serial in serials {
            self.remove_answer(serial);
            self.acked.insert(serial);
        }
        self.acked.close_gaps(|gap| {
            self.pending.range(gap.clone()).next().is_none()
                && self.answers.range(gap).next().is_none()
        });
    }

    /// Forgets the answers that the client has.
    fn forget(&mut self, below: Serial, ranges: AckedRanges) {
        // Most requests only raise the floor, which needs no list and no search.
        if ranges.iter().next().is_none() {
            self.acked.raise(below);
            while let Some(oldest) = self.answers.first_entry()
                && *oldest.key() < self.acked.below
            {
                self.allocated.subtract(oldest.remove().reply.memory());
            }
            return;
        }
        for SerialRange { from, below } in self.acked.acknowledge(below, ranges) {
            while let Some((&serial, _)) = self.answers.range(from..below).next() {
                self.remove_answer(serial);
            }
        }
    }
}

fields!(Answered<R> { fingerprint, reply });

impl<R: Encode> Encode for Requests<R> {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.acked.below.encode_into(out);
        self.acked.ranges().encode_into(out);
        self.pending.encode_into(out);
        self.answers.encode_into(out);
        let abandoned: Vec<Serial> = self.abandoned.iter().copied().collect();
        abandoned.encode_into(out);
    }
}

impl<R: Stored> Decode for Requests<R> {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let below = Decode::decode_from(input)?;
        let ranges = Decode::decode_from(input)?;
        let acked = Acked::restore(below, ranges).ok_or(DecodeError::Inconsistent {
            what: "ranges of acknowledged serials",
        })?;
        let pending: BTreeMap<_, _> = Decode::decode_from(input)?;
        let answers: BTreeMap<_, Answered<R>> = Decode::decode_from(input)?;
        let count = pending.len().saturating_add(answers.len());
        check_bounds("number of requests", count as u64, 0, MAX_IN_FLIGHT as u64)?;
        if pending.keys().any(|serial| answers.contains_key(serial)) {
            return Err(DecodeError::Inconsistent {
                what: "a request that waits and is answered",
            });
        }
        let abandoned = bounded_list(input, "number of abandoned", 0, MAX_ABANDONED)?;
        Ok(Self {
            allocated: Tally(answers.values().map(|it| it.reply.memory()).sum()),
            acked,
            pending,
            answers,
            abandoned: abandoned.into(),
            noted: VecDeque::new(),
        })
    }
}
