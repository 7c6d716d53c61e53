//! The keys that changed lately, for watches.
//!
//! Invariant: an answer names every key that changed in the entries that it covers, or says that some were missed.
//!
//! The history is no part of the replicated state, and no command depends on it. Positions are indexes of the log, so
//! they mean the same on every replica; one that starts from a snapshot just knows less.

use std::collections::{BTreeMap, VecDeque};

use super::{
    CacheStore,
    query::{Changes, KeyView},
};
use crate::{
    cache::{
        content::Answers,
        id::{CacheKey, NamespaceId},
    },
    types::{id::LogIndex, page::MAX_PAGE},
};

/// Changes that a shard remembers: about half a mebibyte with short names, and several looks of a watch under the
/// heaviest load.
pub const MAX_HISTORY: usize = 8_192;
/// Bytes of names that [`CacheStore::shorten_history`] leaves: all changes, if their names have 128 bytes on average.
pub const SHORT_HISTORY_NAME_BYTES: usize = 1 << 20;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// All changes after the first of these entries, up to the second, are here. None before the first command.
    span: Option<(LogIndex, LogIndex)>,
    records: VecDeque<Record>,
    name_bytes: usize,
}

#[derive(Clone, Debug)]
struct Record {
    index: LogIndex,
    key: CacheKey,
    has_value: bool,
}

impl History {
    /// A command of this entry is applied.
    pub(super) fn reach(&mut self, index: LogIndex) {
        let before = LogIndex(index.0.saturating_sub(1));
        self.span = Some((self.span.map_or(before, |(after, _)| after), index));
    }

    /// A namespace is removed. Its watches hear only that, so its keys need not be kept.
    pub(super) fn forget(&mut self, namespace: NamespaceId) {
        self.records
            .retain(|record| record.key.namespace() != namespace);
        self.name_bytes = self.records.iter().map(|it| it.key.name().len()).sum();
    }

    /// It changes a key.
    pub(super) fn record(&mut self, key: &CacheKey, has_value: bool) {
        let Some((_, index)) = self.span else {
            return;
        };
        if self.records.len() >= MAX_HISTORY {
            self.drop_oldest();
        }
        self.name_bytes += key.name().len();
        self.records.push_back(Record {
            index,
            key: key.clone(),
            has_value,
        });
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.records.pop_front() {
            self.name_bytes -= oldest.key.name().len();
            self.span = self.span.map(|(_, last)| (oldest.index, last));
        }
    }
}

impl CacheStore {
    /// Forgets the oldest changes of a history with long names. It would keep the names of deleted keys until newer
    /// changes replace them, and a full node refuses those.
    pub fn shorten_history(&mut self) {
        while self.history.name_bytes > SHORT_HISTORY_NAME_BYTES {
            self.history.drop_oldest();
        }
    }

    /// The present position, and the keys of all namespaces that changed after an entry, once for each change. None if
    /// the history does not cover that entry.
    #[must_use]
    pub fn changed_keys(&self, after: LogIndex) -> Option<(LogIndex, Vec<CacheKey>)> {
        let (first, last) = self.history.span?;
        if !(first..=last).contains(&after) {
            return None;
        }
        let records = &self.history.records;
        let unseen = records.range(records.partition_point(|it| it.index <= after)..);
        Some((last, unseen.map(|record| record.key.clone()).collect()))
    }

    /// The keys with a prefix that changed after an entry, as they are now; without an entry, only the position.
    #[must_use]
    pub fn changes(
        &self,
        namespace: NamespaceId,
        prefix: &[u8],
        after: Option<LogIndex>,
    ) -> Changes {
        if self.is_gone(namespace) {
            return Changes::Gone;
        }
        let Some((first, last)) = self.history.span else {
            return Changes::NoPosition;
        };
        let after = after.unwrap_or(last);
        if !(first..=last).contains(&after) {
            return Changes::Missed { to: last };
        }
        let records = &self.history.records;
        let unseen = records.range(records.partition_point(|it| it.index <= after)..);
        let (mut changed, mut previous, mut to) = (BTreeMap::new(), after, last);
        for Record {
            index,
            key,
            has_value,
        } in unseen
        {
            // A page ends between two entries.
            if changed.len() >= MAX_PAGE as usize && *index > previous {
                to = previous;
                break;
            }
            previous = *index;
            if key.namespace() == namespace && key.name().starts_with(prefix) {
                changed.insert(key, *has_value);
            }
        }
        // A value that was left to Redis since would look deleted.
        if changed
            .iter()
            .any(|(key, has_value)| (*has_value || to < last) && self.is_elsewhere(key))
        {
            return Changes::Missed { to: last };
        }
        let view = |key| KeyView {
            answers: Answers::default(),
            ..self.get(key)
        };
        let keys = changed
            .into_keys()
            .map(|key| (key.clone(), view(key)))
            .collect();
        Changes::Keys { to, keys }
    }
}
