//! The watches of one shard on this node, by prefix, and where each stands in the shard's log.
//!
//! Invariant: a watch's position passes an entry only if that changed none of its keys, or the watch has reported them.
//! Any other watch is *due*. That is state under the index's lock, and not an event, so no wake-up can be lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use bytes::Bytes;
use lockstep_model::{
    LogIndex,
    cache::id::{CacheKey, NamespaceId},
    page::MAX_PAGE,
};
use tokio::sync::Notify;

use crate::{
    error::fault::Fault,
    service::cache::scan::{ROW_BYTES, row_bytes},
};

/// The rows of a full page. It stands in for changes that the index has not seen.
const PAGE_BYTES: usize = MAX_PAGE as usize * ROW_BYTES;

/// Names a watch in an index. Later watches have greater ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchId(u64);

type Prefixes = BTreeMap<Bytes, BTreeSet<WatchId>>;

/// See the module. The node's limit on watches bounds it.
pub(super) struct Index {
    /// The changes up to this entry were matched against the prefixes.
    position: LogIndex,
    last_id: WatchId,
    namespaces: BTreeMap<NamespaceId, Prefixes>,
    watches: BTreeMap<WatchId, Slot>,
}

struct Slot {
    namespace: NamespaceId,
    prefix: Bytes,
    /// It has nothing to report up to this entry.
    reported: LogIndex,
    /// None of its keys changed between this entry and the index's position.
    quiet_after: LogIndex,
    /// Of the rows that it has yet to report: in all, and in the largest round.
    unreported_bytes: usize,
    largest_round_bytes: usize,
    fault: Option<Arc<Fault>>,
    wake: Arc<Notify>,
}

/// What happened after the index's position.
pub(super) struct Round {
    /// The last entry that it covers.
    pub(super) to: LogIndex,
    /// The keys that changed. More do no harm.
    pub(super) keys: Vec<CacheKey>,
    /// Namespaces in which any key may have changed.
    pub(super) unknown: Vec<NamespaceId>,
    /// Set if the keys are only those of [`Index::scopes`]: later watches were not covered.
    pub(super) last_covered: Option<WatchId>,
}

impl Slot {
    fn is_due(&self) -> bool {
        self.reported < self.quiet_after || self.fault.is_some()
    }

    fn position(&self, of_index: LogIndex) -> LogIndex {
        match self.is_due() {
            true => self.reported,
            false => self.reported.max(of_index),
        }
    }
}

impl Index {
    /// Without watches, at an entry of the log.
    pub(super) fn new(position: LogIndex) -> Self {
        Self {
            position,
            last_id: WatchId::default(),
            namespaces: BTreeMap::new(),
            watches: BTreeMap::new(),
        }
    }

    pub(super) const fn position(&self) -> LogIndex {
        self.position
    }

    pub(super) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    pub(super) fn namespaces(&self) -> Vec<NamespaceId> {
        self.namespaces.keys().copied().collect()
    }

    /// For each namespace, the longest prefix that covers all its watches; and the last of those watches.
    pub(super) fn scopes(&self) -> (Vec<(NamespaceId, Bytes)>, WatchId) {
        let scopes = self.namespaces.iter().filter_map(|(namespace, prefixes)| {
            let (first, last) = (prefixes.keys().next()?, prefixes.keys().next_back()?);
            Some((*namespace, first.slice(..shared_length(first, last))))
        });
        (scopes.collect(), self.last_id)
    }

    /// Adds a watch of what changes after an entry. It is due if the index is past that entry.
    pub(super) fn add(
        &mut self,
        (namespace, prefix): (NamespaceId, Bytes),
        after: LogIndex,
        wake: Arc<Notify>,
    ) -> WatchId {
        self.last_id.0 += 1;
        let prefixes = self.namespaces.entry(namespace).or_default();
        let ids = prefixes.entry(prefix.clone()).or_default();
        ids.insert(self.last_id);
        let slot = Slot {
            namespace,
            prefix,
            reported: after,
            quiet_after: self.position,
            unreported_bytes: if after < self.position { PAGE_BYTES } else { 0 },
            largest_round_bytes: 0,
            fault: None,
            wake,
        };
        self.watches.insert(self.last_id, slot);
        self.last_id
    }

    pub(super) fn remove(&mut self, id: WatchId) {
        let Some(slot) = self.watches.remove(&id) else {
            return;
        };
        let prefixes = self.namespaces.entry(slot.namespace).or_default();
        let ids = prefixes.entry(slot.prefix.clone()).or_default();
        ids.remove(&id);
        if ids.is_empty() {
            prefixes.remove(&slot.prefix);
        }
        if prefixes.is_empty() {
            self.namespaces.remove(&slot.namespace);
        }
    }

    /// The entry up to which a watch has nothing left to report.
    pub(super) fn position_of(&self, id: WatchId) -> LogIndex {
        let slot = self.watches.get(&id);
        slot.map_or(LogIndex(0), |slot| slot.position(self.position))
    }

    /// The entry after which a watch has to read its changes, or why it ends. None if it has nothing to do.
    pub(super) fn due(&self, id: WatchId) -> Option<Result<LogIndex, Fault>> {
        let slot = self.watches.get(&id)?;
        match &slot.fault {
            Some(fault) => Some(Err(Fault::clone(fault))),
            None => slot.is_due().then_some(Ok(slot.reported)),
        }
    }

    /// About what the rows of a watch's next page take in memory. A full page goes on to the end of its last entry.
    pub(super) fn next_page_bytes(&self, id: WatchId) -> usize {
        self.watches.get(&id).map_or(0, |slot| {
            let most = PAGE_BYTES + slot.largest_round_bytes;
            slot.unreported_bytes.min(most)
        })
    }

    /// A watch has reported its changes up to an entry.
    pub(super) fn set_reported(&mut self, id: WatchId, to: LogIndex) {
        if let Some(slot) = self.watches.get_mut(&id) {
            slot.reported = to;
            if !slot.is_due() {
                (slot.unreported_bytes, slot.largest_round_bytes) = (0, 0);
            }
        }
    }

    /// Moves on, and wakes the watches that the round may concern. It visits no other.
    pub(super) fn advance(&mut self, round: &Round) {
        let (from, concerned) = (self.position, self.concerned(round));
        self.position = from.max(round.to);
        for (id, bytes) in concerned {
            if let Some(slot) = self.watches.get_mut(&id) {
                // The shard's history may no longer reach back to where a quiet watch last reported.
                slot.reported = slot.position(from);
                slot.quiet_after = self.position;
                slot.unreported_bytes = slot.unreported_bytes.saturating_add(bytes);
                slot.largest_round_bytes = slot.largest_round_bytes.max(bytes);
                slot.wake.notify_one();
            }
        }
    }

    /// The watches that a round may concern, each with the bytes of its rows.
    fn concerned(&self, round: &Round) -> Vec<(WatchId, usize)> {
        // A watch has one prefix, so the first of a set stands for all.
        let mut sets = BTreeMap::new();
        for key in &round.keys {
            if let Some(prefixes) = self.namespaces.get(&key.namespace()) {
                visit_matches(prefixes, key.name(), &mut |ids| {
                    sets.entry(ids.first()).or_insert((ids, 0)).1 += row_bytes(key);
                });
            }
        }
        let unknown = round
            .unknown
            .iter()
            .filter_map(|it| self.namespaces.get(it));
        for ids in unknown.flat_map(BTreeMap::values) {
            sets.entry(ids.first()).or_insert((ids, 0)).1 += PAGE_BYTES;
        }
        let mut concerned = Vec::new();
        for (ids, bytes) in sets.into_values() {
            concerned.extend(ids.iter().map(|id| (*id, bytes)));
        }
        if let Some(last) = round.last_covered {
            let later = (Bound::Excluded(last), Bound::Unbounded);
            concerned.extend(self.watches.range(later).map(|(id, _)| (*id, PAGE_BYTES)));
        }
        concerned
    }

    /// Ends the watches of a namespace, or all. Their positions stay, and their prefixes leave the index at once: a watch
    /// whose client does not read may linger.
    pub(super) fn fail(&mut self, only: Option<NamespaceId>, fault: Fault) {
        let fault = Arc::new(fault);
        let ends = |namespace: NamespaceId| only.is_none_or(|only| only == namespace);
        self.namespaces.retain(|namespace, _| !ends(*namespace));
        for slot in self.watches.values_mut() {
            if ends(slot.namespace) {
                slot.reported = slot.position(self.position);
                slot.fault = Some(Arc::clone(&fault));
                slot.wake.notify_one();
            }
        }
    }
}

/// Visits the watches of each prefix of `key`, the longest first.
fn visit_matches<'a>(
    prefixes: &'a Prefixes,
    mut key: &[u8],
    visit: &mut impl FnMut(&'a BTreeSet<WatchId>),
) {
    loop {
        let up_to_key = (Bound::Unbounded, Bound::Included(key));
        let Some((nearest, ids)) = prefixes.range::<[u8], _>(up_to_key).next_back() else {
            return;
        };
        // A longer prefix of the key would sort between the two.
        let mut length = shared_length(nearest, key);
        if length == nearest.len() {
            visit(ids);
            if length == 0 {
                return;
            }
            length -= 1;
        }
        key = key.get(..length).unwrap_or_default();
    }
}

fn shared_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const NAMESPACE: NamespaceId = NamespaceId(1);
    const OTHER: NamespaceId = NamespaceId(2);

    fn add(index: &mut Index, namespace: NamespaceId, prefix: &str, after: u64) -> WatchId {
        let prefix = Bytes::copy_from_slice(prefix.as_bytes());
        index.add((namespace, prefix), LogIndex(after), Arc::default())
    }

    fn round(to: u64, key: &str) -> Round {
        Round {
            to: LogIndex(to),
            keys: vec![CacheKey::new(NAMESPACE, key.as_bytes()).unwrap()],
            unknown: Vec::new(),
            last_covered: None,
        }
    }

    fn was_woken(index: &Index, id: WatchId) -> bool {
        index.watches[&id].wake.notified().now_or_never().is_some()
    }

    /// A watch's position, and whether it is due.
    fn state(index: &Index, id: WatchId) -> (u64, bool) {
        (index.position_of(id).0, index.due(id).is_some())
    }

    #[test]
    fn a_key_wakes_exactly_the_watches_of_its_prefixes() {
        const PREFIXES: [&str; 8] = ["", "a", "aa", "aab", "ab", "ab", "abb", "b"];
        for chosen in 0..1_u32 << PREFIXES.len() {
            for key in ["0", "a", "aaa", "aabb", "ab", "aba", "abc", "ac", "c"] {
                let mut index = Index::new(LogIndex(1));
                let mut watches = vec![(add(&mut index, OTHER, "", 1), false)];
                for (nth, prefix) in PREFIXES.into_iter().enumerate() {
                    if chosen & (1 << nth) != 0 {
                        let id = add(&mut index, NAMESPACE, prefix, 1);
                        watches.push((id, key.starts_with(prefix)));
                    }
                }
                index.advance(&round(2, key));
                for (id, matches) in watches {
                    let position = if matches { 1 } else { 2 };
                    let found = (was_woken(&index, id), state(&index, id));
                    assert_eq!(found, (matches, (position, matches)), "{chosen:b} {key}");
                    index.remove(id);
                }
                assert!(index.is_empty() && index.namespaces().is_empty());
            }
        }
    }

    #[test]
    fn a_watch_expects_the_rows_that_it_has_yet_to_report() {
        let mut index = Index::new(LogIndex(10));
        let ids = [("a", 10), ("z", 10), ("z", 9)]
            .map(|(prefix, after)| add(&mut index, NAMESPACE, prefix, after));
        let mut large = round(20, "a");
        large.keys = vec![large.keys[0].clone(); 3_000];
        let rows = 3_000 * row_bytes(&large.keys[0]);
        index.advance(&large);
        assert_eq!(
            ids.map(|id| index.next_page_bytes(id)),
            [rows, 0, PAGE_BYTES]
        );
        large.to = LogIndex(30);
        index.advance(&large);
        assert_eq!(index.next_page_bytes(ids[0]), rows + PAGE_BYTES);
        index.set_reported(ids[0], LogIndex(30));
        assert_eq!(index.next_page_bytes(ids[0]), 0);
    }

    #[test]
    fn a_position_follows_quiet_entries_and_stops_before_an_unreported_change() {
        let mut index = Index::new(LogIndex(10));
        let id = add(&mut index, NAMESPACE, "a", 10);
        let resumed = add(&mut index, NAMESPACE, "z", 9);
        let ahead = add(&mut index, NAMESPACE, "a", 30);
        index.advance(&round(20, "b"));
        index.advance(&round(30, "a"));
        assert_eq!(index.due(id), Some(Ok(LogIndex(20))));
        assert_eq!(state(&index, ahead), (30, false));
        // While the watch reads its changes.
        index.advance(&round(40, "a"));
        index.advance(&round(50, "b"));
        assert_eq!(state(&index, id), (20, true));
        index.set_reported(id, LogIndex(35));
        assert_eq!(state(&index, id), (35, true));
        index.set_reported(id, LogIndex(40));
        assert_eq!(state(&index, id), (50, false));
        assert_eq!(state(&index, resumed), (9, true));
    }

    #[test]
    fn a_watch_that_a_round_does_not_cover_is_due() {
        let mut index = Index::new(LogIndex(1));
        let covered = add(&mut index, NAMESPACE, "on/a", 1);
        add(&mut index, NAMESPACE, "on/b", 1);
        let missed = add(&mut index, OTHER, "x", 1);
        let (scopes, last) = index.scopes();
        let expected = [(NAMESPACE, Bytes::from("on/")), (OTHER, Bytes::from("x"))];
        assert_eq!(scopes, expected);
        let late = add(&mut index, NAMESPACE, "off/", 1);
        index.advance(&Round {
            unknown: vec![OTHER],
            last_covered: Some(last),
            ..round(2, "on/c")
        });
        let states = [covered, missed, late].map(|id| state(&index, id));
        assert_eq!(states, [(2, false), (1, true), (1, true)]);

        let fault = Fault::invalid("namespace", "a test says so");
        index.fail(Some(OTHER), fault.clone());
        assert_eq!(index.due(covered), None);
        assert_eq!(index.namespaces(), [NAMESPACE]);
        assert_eq!(index.due(missed), Some(Err(fault.clone())));
        index.fail(None, fault.clone());
        assert!(was_woken(&index, covered));
        index.advance(&round(3, "on/a"));
        assert_eq!(index.position_of(covered), LogIndex(2));
        assert_eq!(index.due(covered), Some(Err(fault)));
    }
}
