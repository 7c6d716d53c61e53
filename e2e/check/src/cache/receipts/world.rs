//! A slot's programs on their way to the memory. The list is one key, which holds its length.
//!
//! Invariant: the sender listens only to its latest attempt, but every attempt may still be run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use lockstep_model::{
    ShardTime,
    cache::{
        id::{CacheKey, CacheValue, Kind, Term, Version},
        operation::Ttl,
        store::{
            Definition,
            receipt::{ProgramId, ProgramStatus, Receipt, SlotId},
        },
        view::{Finished, View},
    },
};

use super::{Mistake, Receipts};
use crate::{
    cache::store::{NAMESPACE, Store},
    piece::Piece,
};

const SLOT: SlotId = SlotId(1);
const PROGRAMS: usize = 2;
/// Of all programs together.
const REPEATS: u8 = 2;
/// So many that a program that runs twice pops twice.
const PUSHES: u8 = 2;
const ELECTIONS: u8 = 1;

/// One sending of a program. Both are counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Attempt {
    program: usize,
    number: u8,
}

/// Something that happens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The slot sends its next program, and gives up one that has no reply.
    Send,
    /// It sends the present one again.
    Repeat,
    /// An attempt reaches the runner.
    Run(Attempt),
    /// Another client's push does.
    Push,
    /// The oldest proposal is applied, or refused.
    Apply,
    /// Another leader begins, without what was proposed.
    Elect,
}

/// What has come of a program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Program {
    /// How many elements it has removed.
    pub(super) popped: i64,
    /// How many its sender was told.
    pub(super) reply: Option<i64>,
}

#[derive(Clone, Debug, Hash)]
struct Proposal {
    /// None for a push.
    attempt: Option<Attempt>,
    finished: Finished,
    receipt: Option<Receipt>,
}

/// A state.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct World {
    store: Piece<Store>,
    /// The receipt that was stored last, for the hash.
    stored: Option<Receipt>,
    /// In the order of the log.
    proposed: Piece<Vec<Proposal>>,
    on_the_way: BTreeSet<Attempt>,
    awaited: Option<Attempt>,
    pub(super) programs: [Program; PROGRAMS],
    sent: usize,
    repeats_left: u8,
    pushes_left: u8,
    elections_left: u8,
    pub(super) has_used_receipt: bool,
}

impl World {
    pub(super) fn new() -> Self {
        Self {
            store: Piece::new(Store::new()),
            stored: None,
            proposed: Piece::new(Vec::new()),
            on_the_way: BTreeSet::new(),
            awaited: None,
            programs: Default::default(),
            sent: 0,
            repeats_left: REPEATS,
            pushes_left: PUSHES,
            elections_left: ELECTIONS,
            has_used_receipt: false,
        }
    }

    pub(super) fn actions(&self, actions: &mut Vec<Action>) {
        actions.extend([Action::Send, Action::Repeat, Action::Push]);
        actions.extend(self.on_the_way.iter().copied().map(Action::Run));
        if !self.proposed.is_empty() {
            actions.extend([Action::Apply, Action::Elect]);
        }
    }

    /// None if it cannot happen.
    pub(super) fn act(&mut self, model: &Receipts, action: Action) -> Option<()> {
        match action {
            Action::Send => {
                let program = (self.sent < PROGRAMS).then_some(self.sent)?;
                self.sent += 1;
                self.send(Attempt { program, number: 0 });
            }
            Action::Repeat => {
                self.repeats_left = self.repeats_left.checked_sub(1)?;
                let mut attempt = self.awaited?;
                attempt.number += 1;
                self.send(attempt);
            }
            Action::Run(attempt) => self.run(model, attempt)?,
            Action::Push => {
                self.pushes_left = self.pushes_left.checked_sub(1)?;
                let push = Proposal {
                    attempt: None,
                    finished: self.change_length(1)?,
                    receipt: None,
                };
                self.proposed.change(|proposed| proposed.push(push));
            }
            Action::Apply => self.apply(model)?,
            Action::Elect => {
                self.elections_left = self.elections_left.checked_sub(1)?;
                self.proposed = Piece::new(Vec::new());
            }
        }
        Some(())
    }

    fn send(&mut self, attempt: Attempt) {
        self.on_the_way.insert(attempt);
        self.awaited = Some(attempt);
    }

    /// The runner sees only the receipts that are applied, but also the writes that are under way.
    fn run(&mut self, model: &Receipts, attempt: Attempt) -> Option<()> {
        self.on_the_way.remove(&attempt);
        let mut sequence = 10 * (attempt.program as u64 + 1);
        if model.has(Mistake::RepeatsUnderNewId) {
            sequence += u64::from(attempt.number);
        }
        let slot = SLOT;
        match self.store.program_status(ProgramId { slot, sequence }) {
            ProgramStatus::New => {}
            ProgramStatus::Done(reply) => {
                self.has_used_receipt |= self.awaited == Some(attempt);
                return self.answer(attempt, reply.number()?);
            }
            ProgramStatus::NoRoom | ProgramStatus::Forgotten => return Some(()),
        }
        let finished = self.change_length(-1)?;
        let has_written = !finished.written.is_empty();
        let is_repeat = attempt.number > 0 && !model.has(Mistake::SkipsIdleRepeat);
        let reply = CacheValue::of_number(i64::from(has_written));
        let pop = Proposal {
            attempt: Some(attempt),
            finished,
            receipt: (has_written || is_repeat).then(|| Receipt::new(sequence, reply.as_bytes())),
        };
        self.proposed.change(|proposed| proposed.push(pop));
        Some(())
    }

    /// Pushes or pops, after all that is proposed. A pop of the empty list writes nothing.
    fn change_length(&self, by: i64) -> Option<Finished> {
        let key = CacheKey::new(NAMESPACE, b"list").ok()?;
        let mut proposed = self.proposed.iter().rev();
        let found = match proposed.find_map(|it| it.finished.written.first()) {
            Some((_, found)) => found.clone(),
            None => self.store.found(&key),
        };
        let base = Version {
            term: Term(1),
            grant: found.version.grant.next(),
            sequence: 0,
        };
        let (definition, keys) = (Definition::default(), [(key.clone(), found)]);
        let mut view = View::new(NAMESPACE, &definition, keys, base, ShardTime(0), 0);
        view.begin([&key]);
        let before = view.get(key.name()).ok()?.value;
        let length = before.and_then(|value| value.number()).unwrap_or(0) + by;
        if length >= 0 {
            let value = CacheValue::of_number(length);
            let put = view.put(key.name(), Kind::Bytes, value.as_bytes(), Ttl::Unchanged);
            put.ok()?;
        }
        Some(view.finish(|_| 0))
    }

    /// A refused proposal gets no reply: its sender repeats the program, or gives it up.
    fn apply(&mut self, model: &Receipts) -> Option<()> {
        let Proposal {
            attempt,
            finished,
            receipt,
        } = self.proposed.change(|proposed| proposed.remove(0));
        let popped = i64::from(!finished.written.is_empty());
        let receipts: BTreeMap<_, _> = receipt.iter().map(|it| (SLOT, it.clone())).collect();
        let (is_applied, is_stored) = self.store.change(|store| {
            if model.has(Mistake::StoresReceiptApart) {
                let is_applied = store.transact(finished).is_ok();
                let is_stored = is_applied && store.commit(Finished::default(), receipts).is_ok();
                return (is_applied, is_stored);
            }
            let is_applied = store.commit(finished, receipts).is_ok();
            (is_applied, is_applied)
        });
        if is_stored && receipt.is_some() {
            self.stored = receipt;
        }
        if let Some(attempt) = attempt.filter(|_| is_applied) {
            self.programs.get_mut(attempt.program)?.popped += popped;
            self.answer(attempt, popped)?;
        }
        Some(())
    }

    fn answer(&mut self, attempt: Attempt, popped: i64) -> Option<()> {
        if self.awaited == Some(attempt) {
            self.awaited = None;
            self.programs.get_mut(attempt.program)?.reply = Some(popped);
        }
        Some(())
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "attempt {} of program {}", self.number, self.program)
    }
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Send => f.write_str("the slot sends its next program"),
            Self::Repeat => f.write_str("the slot sends its program again"),
            Self::Run(attempt) => write!(f, "{attempt:?} reaches the runner"),
            Self::Push => f.write_str("another client's push is proposed"),
            Self::Apply => f.write_str("the oldest proposal is applied"),
            Self::Elect => f.write_str("another leader begins; what was proposed is lost"),
        }
    }
}
