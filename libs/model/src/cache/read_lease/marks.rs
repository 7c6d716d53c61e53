//! The last entry that has changed each key, by the key's hash.
//!
//! Invariant: a key's mark is never too low. Keys that share a slot only have their reads declined more often.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    cache::{
        id::{CacheKey, NamespaceId},
        store::{CacheCommand, transact::Transaction},
    },
    types::id::LogIndex,
};

/// What a command may change for readers, or what a reader wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed<'a> {
    /// One key.
    Key(NamespaceId, &'a [u8]),
    /// Any key.
    All,
}

impl<'a> From<&'a CacheKey> for Changed<'a> {
    fn from(key: &'a CacheKey) -> Self {
        Self::Key(key.namespace(), key.name())
    }
}

impl CacheCommand {
    /// What it may change for readers. They cannot tell that a tombstone or an answer is forgotten.
    pub fn changes(&self) -> impl Iterator<Item = Changed<'_>> {
        let (one, several): (_, Option<&Transaction>) = match self {
            Self::Write { key, .. }
            | Self::Expire { key, .. }
            | Self::ExpireTraced { key, .. }
            | Self::Lapse { key, .. }
            | Self::Load { key, .. }
            | Self::Release { key, .. } => (Some(key.into()), None),
            Self::Transact(transaction) => (None, Some(transaction)),
            Self::Commit(commit) | Self::CommitAnswers { commit, .. } => {
                (None, Some(&commit.transaction))
            }
            Self::Set { .. }
            | Self::Remove { .. }
            | Self::BeginFlush { .. }
            | Self::EndFlush { .. } => (Some(Changed::All), None),
            Self::Admit { .. }
            | Self::Dismiss { .. }
            | Self::Forget
            | Self::ForgetTraced
            | Self::ForgetDeletions
            | Self::ArchiveAnswers { .. }
            | Self::Saved { .. } => (None, None),
        };
        let steps = several.into_iter().flat_map(|it| &it.0);
        let written = steps.filter(|(_, step)| step.write.is_some());
        one.into_iter().chain(written.map(|(key, _)| key.into()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Marks {
    /// Empty until the first key is marked: many shards have no keys.
    slots: Vec<LogIndex>,
    count: usize,
    /// Of all keys.
    all: LogIndex,
    /// Of any key.
    any: LogIndex,
}

impl Marks {
    pub(super) fn new(count: usize) -> Self {
        Self {
            slots: Vec::new(),
            count: count.max(1),
            all: LogIndex(0),
            any: LogIndex(0),
        }
    }

    /// False if the entry changes nothing.
    pub(super) fn add<'k>(
        &mut self,
        index: LogIndex,
        changes: impl IntoIterator<Item = Changed<'k>>,
    ) -> bool {
        let mut has_changes = false;
        for change in changes {
            has_changes = true;
            let mark = match change {
                Changed::All => Some(&mut self.all),
                Changed::Key(namespace, name) => {
                    let slot = self.slot(namespace, name);
                    self.slots.resize(self.count, LogIndex(0));
                    self.slots.get_mut(slot)
                }
            };
            if let Some(mark) = mark {
                *mark = index.max(*mark);
            }
            self.any = index.max(self.any);
        }
        has_changes
    }

    /// The last entry that may have changed one of these.
    pub(super) fn latest<'k>(&self, keys: impl IntoIterator<Item = Changed<'k>>) -> LogIndex {
        let marks = keys.into_iter().filter_map(|key| match key {
            Changed::All => Some(self.any),
            Changed::Key(namespace, name) => self.slots.get(self.slot(namespace, name)).copied(),
        });
        marks.fold(self.all, LogIndex::max)
    }

    /// Takes back the marks of the entries after `last`.
    pub(super) fn limit(&mut self, last: LogIndex) {
        for mark in self.slots.iter_mut().chain([&mut self.all, &mut self.any]) {
            *mark = last.min(*mark);
        }
    }

    fn slot(&self, namespace: NamespaceId, name: &[u8]) -> usize {
        let slot = xxh3_64_with_seed(name, namespace.0) % self.count as u64;
        usize::try_from(slot).unwrap_or_default()
    }
}
