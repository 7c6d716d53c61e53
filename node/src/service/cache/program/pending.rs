//! The writes that a runner has proposed, and that may not be applied yet.
//!
//! Invariants: a commit's writes leave only once they are applied, or are not to be relied on. Commits may leave in any
//! order, so a write counts only while it is newer than the applied state.

use lockstep_model::cache::{
    content::Answers,
    id::{CacheKey, Version},
    view::{Finished, Found},
};

/// What a commit does to its keys, by ascending key.
pub(super) struct PendingCommit {
    /// What they hold afterwards.
    pub(super) written: Vec<(CacheKey, Found)>,
    /// What they are to remember.
    answers: Vec<(CacheKey, Answers)>,
}

#[derive(Default)]
pub(super) struct Pending {
    /// Numbered, oldest first. The queue's window bounds them.
    commits: Vec<(u64, PendingCommit)>,
    last: u64,
}

fn of_key<'a, T>(all: &'a [(CacheKey, T)], key: &CacheKey) -> Option<&'a T> {
    let at = all.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
    all.get(at).map(|(_, it)| it)
}

impl PendingCommit {
    /// Takes what a view has written.
    pub(super) fn of(finished: &mut Finished) -> Self {
        let keys = finished.transaction.0.keys().enumerate();
        let answers = keys.filter_map(|(at, key)| Some((key, finished.answers.get(&at)?)));
        Self {
            answers: answers.map(|(key, it)| (key.clone(), it.clone())).collect(),
            written: std::mem::take(&mut finished.written),
        }
    }
}

impl Pending {
    pub(super) fn has_writes(&self) -> bool {
        self.commits.iter().any(|(_, it)| !it.written.is_empty())
    }

    /// What a key will hold, if that is newer than what is `applied`.
    pub(super) fn find(&self, key: &CacheKey, applied: &Found) -> Option<&Found> {
        let mut commits = self.commits.iter().rev();
        let latest = commits.find_map(|(_, it)| of_key(&it.written, key))?;
        (latest.version > applied.version).then_some(latest)
    }

    /// The answers that a key will get after the version that is `applied`, oldest first.
    pub(super) fn answers(
        &self,
        key: &CacheKey,
        applied: Version,
    ) -> impl Iterator<Item = &Answers> {
        let all = self.commits.iter();
        let all = all.filter_map(move |(_, it)| of_key(&it.answers, key));
        all.filter(move |it| it.kept().last().is_some_and(|last| last.version > applied))
    }

    /// This is proposed. Returns what [`Self::remove`] takes.
    pub(super) fn add(&mut self, commit: PendingCommit) -> u64 {
        debug_assert!(commit.written.is_sorted_by(|one, next| one.0 < next.0));
        self.last += 1;
        self.commits.push((self.last, commit));
        self.last
    }

    /// Returns the commit, to be freed outside the lock.
    pub(super) fn remove(&mut self, commit: u64) -> Option<PendingCommit> {
        let at = self.commits.iter().position(|(it, _)| *it == commit)?;
        Some(self.commits.remove(at).1)
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::id::NamespaceId;

    use super::*;

    #[test]
    fn a_commit_that_leaves_late_hides_no_newer_write() {
        let key = CacheKey::new(NamespaceId(1), b"key").unwrap();
        let found = |sequence| Found {
            version: Version {
                sequence,
                ..Version::NONE
            },
            ..Found::default()
        };
        let mut pending = Pending::default();
        let [first, second] = [1, 2].map(|sequence| {
            pending.add(PendingCommit {
                written: vec![(key.clone(), found(sequence))],
                answers: Vec::new(),
            })
        });
        assert_eq!(pending.find(&key, &found(0)), Some(&found(2)));
        pending.remove(second);
        assert_eq!(pending.find(&key, &found(2)), None, "it was applied");
        assert_eq!(pending.find(&key, &found(0)), Some(&found(1)), "it failed");
        pending.remove(first);
        assert!(!pending.has_writes());
    }
}
