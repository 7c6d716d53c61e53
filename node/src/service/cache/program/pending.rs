//! The writes that a runner has proposed, and that may not be applied yet.
//!
//! Invariants: a commit's writes leave only once they are applied, or are not to be relied on. Commits may leave in any
//! order, so a write counts only while it is newer than the applied state.

use lockstep_model::cache::{id::CacheKey, view::Found};

/// What a commit's keys hold afterwards, by ascending key.
type Writes = Vec<(CacheKey, Found)>;

#[derive(Default)]
pub(super) struct Pending {
    /// Numbered, oldest first. The queue's window bounds them.
    commits: Vec<(u64, Writes)>,
    last: u64,
}

impl Pending {
    pub(super) fn has_writes(&self) -> bool {
        self.commits.iter().any(|(_, writes)| !writes.is_empty())
    }

    /// What a key will hold, if that is newer than what is `applied`.
    pub(super) fn find(&self, key: &CacheKey, applied: &Found) -> Option<&Found> {
        let (_, latest) = self.commits.iter().rev().find_map(|(_, writes)| {
            writes.get(writes.binary_search_by(|(other, _)| other.cmp(key)).ok()?)
        })?;
        (latest.version > applied.version).then_some(latest)
    }

    /// These writes are proposed. Returns what [`Self::remove`] takes.
    pub(super) fn add(&mut self, writes: Writes) -> u64 {
        self.last += 1;
        self.commits.push((self.last, writes));
        self.last
    }

    /// Returns the commit's writes, to be freed outside the lock.
    pub(super) fn remove(&mut self, commit: u64) -> Option<Writes> {
        let at = self.commits.iter().position(|(it, _)| *it == commit)?;
        Some(self.commits.remove(at).1)
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::id::{NamespaceId, Version};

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
        let first = pending.add(vec![(key.clone(), found(1))]);
        let second = pending.add(vec![(key.clone(), found(2))]);
        assert_eq!(pending.find(&key, &found(0)), Some(&found(2)));
        pending.remove(second);
        assert_eq!(pending.find(&key, &found(2)), None, "it was applied");
        assert_eq!(pending.find(&key, &found(0)), Some(&found(1)), "it failed");
        pending.remove(first);
        assert!(!pending.has_writes());
    }
}
