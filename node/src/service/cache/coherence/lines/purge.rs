//! Dropping the lines of deleted namespaces, a few at a time.
//!
//! Invariant: a namespace with a line in a segment is being purged, or is among [`Segment::namespaces`]: so the homes
//! say again that it is gone if a line had to stay.

use std::{collections::BTreeSet, hash::RandomState, sync::atomic::Ordering};

use lockstep_model::cache::id::{CacheKey, NamespaceId};

use super::{Room, Segment, Slot};

/// Lines that one step looks at.
const MAX_LOOKS: usize = 4_096;
/// Lines that it takes out: each costs its home a message.
const MAX_PURGED: usize = 128;

/// What is being purged from a segment.
#[derive(Default)]
pub(super) struct Purge {
    gone: BTreeSet<NamespaceId>,
    /// Slots below this position are yet to be looked at. Downwards, because a removal moves the last slot.
    end: usize,
}

impl Segment {
    /// Namespaces that may have lines here.
    pub fn namespaces(&self) -> impl Iterator<Item = NamespaceId> {
        self.namespaces.iter().copied()
    }

    /// A namespace was deleted.
    pub fn begin_purge(&mut self, namespace: NamespaceId) {
        if self.namespaces.remove(&namespace) {
            self.purge.gone.insert(namespace);
            self.purge.end = self.slots.len();
        }
    }

    /// True until all lines have been looked at.
    pub fn is_purging(&self) -> bool {
        !self.purge.gone.is_empty()
    }

    /// The next lines of deleted namespaces, as [`Self::make_room`] gives them.
    pub fn purge(&mut self, room: &Room, hasher: &RandomState) -> (Vec<Slot>, Vec<CacheKey>) {
        let (mut gone, mut lent) = (Vec::new(), Vec::new());
        for at in (0..self.purge.end.min(self.slots.len()))
            .rev()
            .take(MAX_LOOKS)
        {
            let Some(slot) = self.slots.get(at).filter(|_| gone.len() < MAX_PURGED) else {
                break;
            };
            self.purge.end = at;
            let (namespace, _) = slot.key();
            if !self.purge.gone.contains(&namespace) {
                continue;
            }
            let open = slot.as_open();
            if let Some(open) = open.filter(|open| open.line.is_busy() || open.line.is_lent()) {
                lent.extend(open.line.is_lent().then(|| open.key.clone()));
                self.namespaces.insert(namespace);
            } else if let Some(slot) = self.remove(at, hasher) {
                room.used.fetch_sub(slot.bytes(), Ordering::Relaxed);
                gone.push(slot);
            }
        }
        if self.purge.end.min(self.slots.len()) == 0 {
            self.purge.gone.clear();
        }
        (gone, lent)
    }
}
