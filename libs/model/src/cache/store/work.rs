//! How much work the cache's commands are, and how the replica that proposes a heavy commit avoids doing it twice.
//!
//! Invariant: a write's result is exactly what its edits make of its origin, so replicas with and without it stay equal.

use super::{
    CacheCommand,
    command::MAX_FORGOTTEN,
    commit::{CollectionWrite, Commit, Origin},
};
use crate::cache::{
    collection::Edit,
    id::CacheKey,
    view::{Found, Value},
};

impl CacheCommand {
    /// About how many keys and elements it handles: see [`crate::Machine::work`].
    pub(crate) fn work(&self) -> usize {
        if let Self::Commit(commit) | Self::CommitAnswers { commit, .. } = self {
            commit.work()
        } else if let Self::Transact(transaction) = self {
            transaction.0.len()
        } else if let Self::ArchiveAnswers { keys } = self {
            keys.len()
        } else if let Self::Forget
        | Self::ForgetTraced
        | Self::ForgetDeletions
        | Self::Saved { .. } = self
        {
            MAX_FORGOTTEN
        } else {
            1
        }
    }
}

impl Commit {
    /// About how many keys and elements it handles: see [`crate::Machine::work`].
    #[must_use]
    pub fn work(&self) -> usize {
        let each = self.collections.iter().map(CollectionWrite::work);
        each.fold(self.transaction.0.len(), usize::saturating_add)
    }

    /// Gives each write of a collection its result, from what the view has `written`. It takes as long as copying the
    /// collections that are new, since a view's copies share memory and a replica's must not.
    pub fn attach_results(&mut self, written: &mut [(CacheKey, Found)]) {
        let keys: Vec<&CacheKey> = self.transaction.0.keys().collect();
        for write in &mut self.collections {
            let key = keys.get(write.step);
            let at = key.and_then(|key| written.binary_search_by(|it| it.0.cmp(key)).ok());
            let found = at.and_then(|at| written.get_mut(at));
            if let Some(Value::Collection(result)) = found.and_then(|it| it.1.value.as_mut()) {
                if matches!(write.origin, Origin::Empty | Origin::Copy(_)) {
                    *result = result.deep_clone();
                }
                write.result = Some(result.clone());
            }
        }
    }
}

impl CollectionWrite {
    /// The greatest number where the work depends on the size of the collection, which the write does not know.
    fn work(&self) -> usize {
        /// More edits are heavy in any case.
        const MAX_COUNTED: usize = 1 << 16;
        if self.result.is_some() {
            return 1;
        }
        if matches!(self.origin, Origin::Copy(_)) {
            return usize::MAX;
        }
        let each = self.edits.iter().take(MAX_COUNTED).map(|edit| match edit {
            Edit::RemoveRange { start, end } => end.saturating_sub(start),
            Edit::RemoveEqual { .. } => usize::MAX,
            Edit::RemoveExpired { count } => count,
            Edit::Stream(edit) => edit.work(),
            Edit::Put { .. }
            | Edit::Add { .. }
            | Edit::Score { .. }
            | Edit::Remove { .. }
            | Edit::Expire { .. }
            | Edit::Insert { .. }
            | Edit::Replace { .. } => 1,
        });
        each.fold(0, usize::saturating_add)
    }
}
