//! The latest changes of a shard's holders, in memory, on every replica.
//!
//! Invariant: the stored changes have no gap, and number at most [`MAX_CHANGES`] with at most
//! [`MAX_BYTES`] in total, however many clients watch.

use std::collections::VecDeque;

use lockstep_model::{
    Revision,
    locks::change::{Change, MAX_CHANGES},
};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Most bytes of names and values among the changes.
pub const MAX_BYTES: usize = 32 << 20;
/// Several lock shards share these bounds, but each gets at least an eighth: one lock may have most of the changes.
const MAX_SHARES: usize = 8;

/// The changes after a revision are forgotten, or the shard has never reached it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the changes after this revision are no longer kept: start again from the current holders")]
pub struct Compacted;

/// The last changes.
#[derive(Debug)]
pub struct History {
    kept: Mutex<Kept>,
    latest: watch::Sender<Revision>,
    /// What the bounds are divided by.
    shares: usize,
}

#[derive(Debug, Default)]
struct Kept {
    /// Of the change before the first that is kept.
    base: Revision,
    changes: VecDeque<Change>,
    bytes: usize,
}

fn size(change: &Change) -> usize {
    change.name.as_str().len() + change.owner.as_str().len() + change.value.as_bytes().len()
}

impl History {
    /// The empty history of a shard, in a cluster with so many lock shards.
    #[must_use]
    pub fn new(lock_shards: usize) -> Self {
        Self {
            kept: Mutex::default(),
            latest: watch::Sender::new(Revision(0)),
            shares: lock_shards.clamp(1, MAX_SHARES),
        }
    }

    /// Starts over after a revision.
    pub fn restart(&self, revision: Revision) {
        *self.kept.lock() = Kept {
            base: revision,
            ..Kept::default()
        };
        self.latest.send_replace(revision);
    }

    /// Adds what a log entry has changed.
    pub fn append(&self, changes: Vec<Change>) {
        let Some(last) = changes.last().map(|change| change.revision) else {
            return;
        };
        {
            let mut kept = self.kept.lock();
            // The entry may have had more, which it has left out.
            if changes.len() == MAX_CHANGES {
                kept.changes.clear();
                kept.base = Revision(last.0.saturating_sub(MAX_CHANGES as u64));
                kept.bytes = 0;
            }
            let (max_changes, max_bytes) = (MAX_CHANGES / self.shares, MAX_BYTES / self.shares);
            for change in changes {
                kept.bytes += size(&change);
                // Making room first keeps the buffer from doubling once more.
                while (kept.changes.len() >= max_changes || kept.bytes > max_bytes)
                    && let Some(oldest) = kept.changes.pop_front()
                {
                    kept.base = oldest.revision;
                    kept.bytes -= size(&oldest);
                }
                kept.changes.push_back(change);
            }
        }
        self.latest.send_replace(last);
    }

    /// At most `limit` changes after a revision; empty if the shard has not gone further.
    ///
    /// # Errors
    /// If some of them are forgotten.
    pub fn after(&self, revision: Revision, limit: usize) -> Result<Vec<Change>, Compacted> {
        let kept = self.kept.lock();
        let skip = revision.0.checked_sub(kept.base.0).ok_or(Compacted)?;
        let skip = usize::try_from(skip).map_err(|_| Compacted)?;
        Ok(kept
            .changes
            .iter()
            .skip(skip)
            .take(limit)
            .cloned()
            .collect())
    }

    /// The revision of the last change, as it grows.
    #[must_use]
    pub fn latest(&self) -> watch::Receiver<Revision> {
        self.latest.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{
        FencingToken, LockName, Mode, Owner, SessionId, Timestamp, Value, locks::change::ChangeKind,
    };

    use super::*;

    fn change(revision: u64, value: &[u8]) -> Change {
        Change {
            revision: Revision(revision),
            at: Timestamp(0),
            name: LockName::new("l").unwrap(),
            kind: ChangeKind::Acquired,
            session: SessionId(1),
            owner: Owner::default(),
            mode: Mode::Exclusive,
            token: FencingToken(revision),
            value: Value::new(value).unwrap(),
        }
    }

    fn revisions(history: &History, after: u64, limit: usize) -> Result<Vec<u64>, Compacted> {
        let changes = history.after(Revision(after), limit)?;
        Ok(changes.iter().map(|change| change.revision.0).collect())
    }

    #[test]
    fn a_watch_goes_on_where_it_was_or_hears_that_it_cannot() {
        let history = History::new(1);
        history.restart(Revision(10));
        history.append((11..=14).map(|revision| change(revision, b"")).collect());
        assert_eq!(revisions(&history, 10, 9), Ok(vec![11, 12, 13, 14]));
        assert_eq!(revisions(&history, 12, 1), Ok(vec![13]));
        assert_eq!(revisions(&history, 14, 9), Ok(vec![]));
        assert_eq!(revisions(&history, 9, 9), Err(Compacted), "before it began");
        assert_eq!(revisions(&history, 15, 9), Ok(vec![]), "still to come");
        history.restart(Revision(20));
        assert_eq!(revisions(&history, 14, 9), Err(Compacted), "a gap");
        assert_eq!(*history.latest().borrow(), Revision(20));
    }

    #[test]
    fn what_is_kept_is_bounded() {
        assert_keeps(&History::new(1), 65_536, 32 << 20);
        assert_keeps(&History::new(16), 8_192, 4 << 20);
    }

    #[test]
    fn changes_that_an_entry_has_left_out_are_no_silent_gap() {
        let history = History::new(1);
        history.append(vec![change(1, b"")]);
        let last = (11..).take(MAX_CHANGES);
        history.append(last.map(|revision| change(revision, b"")).collect());
        assert_eq!(revisions(&history, 9, 1), Err(Compacted));
        assert_eq!(revisions(&history, 10, 1), Ok(vec![11]));
    }

    fn assert_keeps(history: &History, changes: u64, bytes: usize) {
        let last = changes + 5;
        for revision in 1..=last {
            history.append(vec![change(revision, b"")]);
        }
        assert_eq!(revisions(history, 4, 1), Err(Compacted));
        assert_eq!(revisions(history, 5, 1), Ok(vec![6]));
        let large = [7; 4_096];
        let count = (bytes / large.len()) as u64;
        let more = (1..=count)
            .map(|more| change(last + more, &large))
            .collect();
        history.append(more);
        // Names and owners count too.
        let fitting = (bytes / size(&change(0, &large))) as u64;
        assert!(revisions(history, last + count - fitting, 1).is_ok());
        assert_eq!(revisions(history, last - 1, 1), Err(Compacted));
    }
}
