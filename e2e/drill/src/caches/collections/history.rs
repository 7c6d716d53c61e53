//! What the clients of collections saw, and whether it can be.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Collection, Kind, Operation};
use crate::{
    caches::{Summary, ledger::tell},
    history::Moment,
    linear::{Obstacle, Span, linearize},
};

/// Each cycle of a drill has its own keys, which keeps histories short.
pub(super) type Key = (u32, Kind);

#[derive(Default)]
pub(super) struct History {
    pub(super) spans: BTreeMap<Key, Vec<Span<Operation>>>,
    /// The ids that acknowledged transactions have appended to the journal.
    pub(super) journaled: Vec<u64>,
    pub(super) last_id: u64,
    /// Elements that blocking pops have returned.
    pub(super) blocking_pops: u64,
    /// Replies that no fault explains; the first ends the load.
    pub(super) errors: Vec<String>,
}

impl History {
    /// Each key's history has to end with a read.
    pub(super) fn judge(&self, journal: &[u64], summary: &mut Summary) {
        for error in &self.errors {
            summary.violate(error.clone());
        }
        let mut applied = BTreeSet::new();
        for id in journal.iter().filter(|id| !applied.insert(**id)) {
            summary.violate(format!("transaction {id} was applied twice"));
        }
        summary.lost += self
            .journaled
            .iter()
            .filter(|id| !applied.contains(*id))
            .count() as u64;
        for (key, spans) in &self.spans {
            let unknown = spans.iter().filter(|it| it.ended == Moment::NEVER).count();
            summary.unknown += unknown as u64;
            summary.answered += (spans.len() - unknown) as u64;
            match linearize(Collection(key.1, Vec::new()), spans) {
                Ok(()) => {}
                Err(Obstacle::TooHard) => summary.undecided += 1,
                Err(Obstacle::Impossible { stuck, state, .. }) => summary.violate(format!(
                    "{key:?}: no order explains what clients saw; the one marked does not fit {:?}:\n{}",
                    state.1,
                    tell(spans, stuck)
                )),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_doubled_and_reordered_elements_are_found() {
        let pop = |element| Operation::Pop(Some(Some(element)));
        let read = |elements: &[u64]| Operation::Read(elements.to_vec());
        for (last, journal, found) in [
            ([pop(7), read(&[5])], vec![1, 2], (0, 0)),
            ([pop(7), read(&[])], vec![1], (1, 0)),
            ([pop(7), pop(7)], vec![1], (1, 0)),
            ([pop(5), pop(7)], vec![1], (1, 0)),
            ([pop(7), pop(5)], vec![1, 1], (1, 0)),
            ([pop(7), pop(5)], vec![2], (0, 1)),
        ] {
            let pushes = [Operation::Add(7, Some(1)), Operation::Add(5, Some(2))];
            let spans = (0..).zip(pushes.into_iter().chain(last.clone()));
            let spans = spans.map(|(at, deed)| Span {
                begun: Moment(2 * at),
                ended: Moment(2 * at + 1),
                deed,
            });
            let history = History {
                spans: BTreeMap::from([((0, Kind::List), spans.collect())]),
                journaled: vec![1],
                ..History::default()
            };
            let mut summary = Summary::default();
            history.judge(&journal, &mut summary);
            assert_eq!(
                (summary.violation_count, summary.lost),
                found,
                "{last:?} {journal:?}"
            );
        }
    }
}
