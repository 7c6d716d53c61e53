//! Whether what clients saw of one object is linearizable: as if each operation had taken effect at one moment
//! between its beginning and its end (Herlihy and Wing, 1990).
//!
//! The search is that of Wing and Gong (1993) with Lowe's memory of what was tried ("Testing for linearizability",
//! 2017), as Knossos and Porcupine do it: it extends an order by any operation that may come next, and goes back where
//! none fits. What only looks comes as early as it fits: no order is missed by that. An operation of unknown
//! outcome may take effect at any time after its beginning, or never. Each would double the search, so they are tried
//! last, only where they make a difference, and of equal ones only the earliest.
//!
//! Invariant: it never cries wolf. What it could not decide within its bound is told apart from a violation.

use std::{collections::HashSet, hash::Hash, iter, mem};

use crate::history::Moment;

/// Most configurations that are tried for one history: some hundred MiB. Honest histories need about as many as they
/// have operations.
const MAX_TRIED: usize = 2_000_000;

/// An operation, from when it was asked for until it was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span<D> {
    /// Just before it was sent.
    pub begun: Moment,
    /// Just after the answer came; [`Moment::NEVER`] if its outcome is unknown.
    pub ended: Moment,
    /// What was done, and what was answered.
    pub deed: D,
}

/// An object, as it is where one thing happens after the other.
pub trait Object: Clone + Eq + Hash {
    /// What is done to it, and what was answered.
    type Deed: PartialEq;

    /// What becomes of it; none if the answer cannot be.
    #[must_use]
    fn after(&self, deed: &Self::Deed) -> Option<Self>;

    /// True if what was answered says that the object did not change, whenever it was.
    #[must_use]
    fn only_looks(deed: &Self::Deed) -> bool;
}

/// Why a history is not known to be linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle<O> {
    /// No order explains it.
    Impossible {
        /// The operation, by its place in the history, that the longest order cannot place.
        stuck: usize,
        /// How many operations that order has.
        placed: usize,
        /// What the object is then.
        state: O,
    },
    /// The search was given up.
    TooHard,
}

/// A beginning or an end, in a list by time from which operations are taken out.
struct Event {
    operation: usize,
    is_end: bool,
    before: usize,
    after: usize,
}

/// The list: the first event is a sentinel.
struct Events(Vec<Event>);

const HEAD: usize = 0;

/// Looks for an order that explains the operations.
///
/// # Errors
/// If there is none, or it takes too long.
pub fn linearize<O: Object>(start: O, spans: &[Span<O::Deed>]) -> Result<(), Obstacle<O>> {
    let (mut events, places) = Events::new(spans);
    let mut state = start;
    let mut placed = Placed::new(spans.len());
    let mut tried = HashSet::new();
    let mut order: Vec<Placing<'_, O>> = Vec::new();
    let mut longest: Option<(usize, usize, O)> = None;
    let mut untried = events.candidates(spans, &state);
    // Without an end in the list, only operations of unknown outcome are left.
    while let Some(due) = events.first_to_end() {
        let Some((operation, span)) = untried.pop() else {
            // Nothing fits before that operation ends: something else has to come earlier.
            if longest
                .as_ref()
                .is_none_or(|(_, most, _)| order.len() > *most)
            {
                longest = Some((due, order.len(), state.clone()));
            }
            let Some(last) = order.pop() else {
                let (stuck, placed, state) = longest.unwrap_or((due, 0, state));
                return Err(Obstacle::Impossible {
                    stuck,
                    placed,
                    state,
                });
            };
            (state, untried) = (last.before, last.untried);
            placed.flip(last.operation);
            events.put_back(places.get(last.operation));
            continue;
        };
        let Some(next) = state.after(&span.deed) else {
            continue;
        };
        let (is_look, is_unknown) = (O::only_looks(&span.deed), span.ended == Moment::NEVER);
        // If this overwrites an operation of unknown outcome, the order without that one is as good.
        let overwrites = |last: &Placing<'_, O>| {
            last.is_unknown && last.before.after(&span.deed).as_ref() == Some(&next)
        };
        if (is_unknown && next == state) || (!is_look && order.last().is_some_and(overwrites)) {
            continue;
        }
        placed.flip(operation);
        if !is_look && !tried.insert((placed.clone(), next.clone())) {
            placed.flip(operation);
            continue;
        }
        if tried.len() > MAX_TRIED {
            return Err(Obstacle::TooHard);
        }
        events.take_out(places.get(operation));
        order.push(Placing {
            operation,
            is_unknown,
            untried: mem::replace(&mut untried, events.candidates(spans, &next)),
            before: mem::replace(&mut state, next),
        });
    }
    Ok(())
}

/// Operations with their places in the history; the last is tried first.
type Candidates<'a, D> = Vec<(usize, &'a Span<D>)>;

/// An operation in the order.
struct Placing<'a, O: Object> {
    operation: usize,
    is_unknown: bool,
    /// What the object was before.
    before: O,
    /// What else may come in its place.
    untried: Candidates<'a, O::Deed>,
}

/// Where an operation's beginning and end are in the list; no end if it has none.
type Place = (usize, Option<usize>);

impl Events {
    fn new<D>(spans: &[Span<D>]) -> (Self, Vec<Place>) {
        let begins = spans.iter().enumerate();
        let begins = begins.map(|(operation, span)| (span.begun, false, operation));
        let ends = spans.iter().enumerate();
        let ends = ends.filter(|(_, span)| span.ended < Moment::NEVER);
        let ends = ends.map(|(operation, span)| (span.ended, true, operation));
        // What begins when something else ends was under way with it.
        let mut sorted: Vec<_> = begins.chain(ends).collect();
        sorted.sort_unstable();
        let mut places = vec![(HEAD, None); spans.len()];
        let count = sorted.len() + 1;
        let mut events = vec![Event {
            operation: usize::MAX,
            is_end: false,
            before: count - 1,
            after: 1 % count,
        }];
        for (at, (_, is_end, operation)) in (1..).zip(sorted) {
            events.push(Event {
                operation,
                is_end,
                before: at - 1,
                after: (at + 1) % count,
            });
            if let Some(place) = places.get_mut(operation) {
                if is_end {
                    place.1 = Some(at);
                } else {
                    place.0 = at;
                }
            }
        }
        (Self(events), places)
    }

    fn iter(&self) -> impl Iterator<Item = &Event> {
        let next = move |event: &&Event| self.0.get(event.after).filter(|_| event.after != HEAD);
        iter::successors(self.0.get(HEAD), next).skip(1)
    }

    fn first_to_end(&self) -> Option<usize> {
        let end = self.iter().find(|event| event.is_end)?;
        Some(end.operation)
    }

    /// The operations that may come next: those that begin before any other ends.
    fn candidates<'a, O: Object>(
        &self,
        spans: &'a [Span<O::Deed>],
        state: &O,
    ) -> Candidates<'a, O::Deed> {
        let (mut known, mut unknown) = (Candidates::new(), Candidates::<O::Deed>::new());
        let begun = self.iter().take_while(|event| !event.is_end);
        for (operation, span) in
            begun.filter_map(|event| Some((event.operation, spans.get(event.operation)?)))
        {
            if span.ended == Moment::NEVER {
                if unknown.iter().all(|(_, other)| other.deed != span.deed) {
                    unknown.push((operation, span));
                }
            } else if !O::only_looks(&span.deed) {
                known.push((operation, span));
            } else if state.after(&span.deed).is_some() {
                return vec![(operation, span)];
            }
        }
        known.into_iter().chain(unknown).rev().collect()
    }

    fn take_out(&mut self, place: Option<&Place>) {
        for at in place
            .into_iter()
            .flat_map(|(begin, end)| [Some(*begin), *end])
        {
            let Some(at) = at else { continue };
            let Some(&Event { before, after, .. }) = self.0.get(at) else {
                continue;
            };
            self.join(before, after);
        }
    }

    /// In the reverse order of [`Self::take_out`], so that neighbours are there again.
    fn put_back(&mut self, place: Option<&Place>) {
        for at in place
            .into_iter()
            .flat_map(|(begin, end)| [*end, Some(*begin)])
        {
            let Some(at) = at else { continue };
            let Some(&Event { before, after, .. }) = self.0.get(at) else {
                continue;
            };
            self.join(before, at);
            self.join(at, after);
        }
    }

    fn join(&mut self, before: usize, after: usize) {
        if let Some(event) = self.0.get_mut(before) {
            event.after = after;
        }
        if let Some(event) = self.0.get_mut(after) {
            event.before = before;
        }
    }
}

/// Which operations are in the order, as bits.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Placed(Box<[u64]>);

impl Placed {
    fn new(count: usize) -> Self {
        Self(vec![0; count.div_ceil(64)].into())
    }

    fn flip(&mut self, operation: usize) {
        if let Some(word) = self.0.get_mut(operation / 64) {
            *word ^= 1 << (operation % 64);
        }
    }
}

#[cfg(test)]
mod tests;
