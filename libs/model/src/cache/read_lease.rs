//! Read leases, under which a follower answers reads from its own replica.
//!
//! A follower *marks* the keys of each entry that it receives, and sends a *receipt* before it syncs. An entry is *visible*
//! once it is committed, and every holder of a lease has sent its receipt. These are the quorum leases of Moraru, Andersen
//! and Kaminsky ("Paxos Quorum Leases", SoCC 2014), with one lease for a whole shard.
//!
//! Invariant: nobody shows or acknowledges a write before it is visible. By then every holder has marked its keys, and shows
//! nothing of them until it has applied the write. So no read returns less than an earlier one, on any node.
//!
//! # What a server does
//! Each replica has a [`ReadLeases`]. It is told of an entry before anybody can read what that has changed. A leader grants
//! a lease only while its own lease lasts, so all leases of a term begin before the next election.

mod grants;
mod marks;

use self::{grants::Grants, marks::Marks};
pub use self::{grants::HolderId, marks::Changed};
use super::id::BootTime;
use crate::types::id::{LogIndex, Millis, NodeId};

/// How long a lease lasts: writes wait for so long for a holder that has died.
pub const READ_LEASE: Millis = Millis(400);

/// One replica's side of the read leases, as a follower and as a leader. Terms are Raft's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReadLeases {
    marks: Marks,
    applied: LogIndex,
    /// The last applied entry that has changed keys.
    changed: LogIndex,
    visible: LogIndex,
    following: Following,
    /// Of the last term that this replica has led.
    grants: Option<Grants>,
}

/// What a replica has from the latest leader that it has heard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Following {
    term: u64,
    /// Each entry up to here is marked, or at most `floor`.
    received: LogIndex,
    /// Nothing is read before this entry is applied.
    floor: LogIndex,
    lease_end: BootTime,
}

/// A lease, on its way to its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadLease {
    /// Of its leader.
    pub term: u64,
    /// The leader waits for no receipt of the entries up to here.
    pub floor: LogIndex,
}

/// What a leader adds to a message with entries, or without.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Announcement {
    /// All entries up to here are visible.
    pub visible: LogIndex,
    /// True if the follower may hold a lease.
    pub wants_receipt: bool,
}

impl ReadLeases {
    /// Keys share so many marks. With fewer, more reads are declined for another key's write.
    #[must_use]
    pub fn new(slots: usize) -> Self {
        Self {
            marks: Marks::new(slots),
            applied: LogIndex(0),
            changed: LogIndex(0),
            visible: LogIndex(0),
            following: Following::default(),
            grants: None,
        }
    }

    /// An entry is about to be applied. `own_term` is its term if this replica has proposed it.
    pub fn apply<'k>(
        &mut self,
        now: BootTime,
        index: LogIndex,
        own_term: Option<u64>,
        changes: impl IntoIterator<Item = Changed<'k>>,
    ) {
        self.applied = index;
        let has_changes = self.marks.add(index, changes);
        if has_changes {
            self.changed = index;
        }
        if let Some(grants) = own_term.and_then(|term| self.lead(now, term)) {
            grants.commit(index);
            if has_changes {
                grants.await_receipts(now, index);
            }
            self.tick(now);
        }
    }

    /// The state is about to be replaced by a snapshot that ends with this entry.
    pub fn install(&mut self, index: LogIndex) {
        self.marks.add(index, [Changed::All]);
        (self.applied, self.changed) = (index, index);
    }

    /// The last applied entry that has changed keys. Whatever was read until now may be shown once that is visible.
    #[must_use]
    pub const fn changed(&self) -> LogIndex {
        self.changed
    }

    /// All entries up to here are visible.
    #[must_use]
    pub const fn visible(&self) -> LogIndex {
        self.visible
    }

    /// How many visible entries this replica has yet to apply.
    #[must_use]
    pub const fn lag(&self) -> u64 {
        self.visible.0.saturating_sub(self.applied.0)
    }

    /// True if the applied state of these keys is visible. That is all that a leader needs to show them.
    #[must_use]
    pub fn is_visible<'k>(&self, keys: impl IntoIterator<Item = Changed<'k>>) -> bool {
        self.changed <= self.visible || self.marks.latest(keys) <= self.visible
    }

    /// The term of the lease under which a follower may show the applied state of these keys now.
    #[must_use]
    pub fn covers<'k>(
        &self,
        now: BootTime,
        keys: impl IntoIterator<Item = Changed<'k>>,
    ) -> Option<u64> {
        let is_current = self.is_held(now)
            && self.following.floor <= self.applied
            && self.marks.latest(keys) <= self.applied.min(self.visible);
        is_current.then_some(self.following.term)
    }

    /// True while this replica holds a lease.
    #[must_use]
    pub fn is_held(&self, now: BootTime) -> bool {
        now < self.following.lease_end
    }

    /// The leader of a term has sent the entries that follow `previous`, each with what it changes. False if a later leader
    /// was heard: that message gets no receipt.
    pub fn receive<'k, C: IntoIterator<Item = Changed<'k>>>(
        &mut self,
        term: u64,
        previous: LogIndex,
        entries: impl IntoIterator<Item = C>,
    ) -> bool {
        if !self.follow(term, previous) {
            return false;
        }
        let mut index = previous;
        for changes in entries {
            index = LogIndex(index.0.saturating_add(1));
            self.marks.add(index, changes);
        }
        self.following.received = self.following.received.max(index);
        true
    }

    /// Some leader has said that all entries up to here are visible.
    pub fn hear_visible(&mut self, visible: LogIndex) {
        self.visible = self.visible.max(visible);
    }

    /// A lease has come that was asked for at `sent`.
    pub fn hold(&mut self, sent: BootTime, lease: ReadLease) {
        if self.follow(lease.term, lease.floor) {
            let end = &mut self.following.lease_end;
            *end = sent.plus(READ_LEASE).max(*end);
        }
    }

    /// The entries of a term up to `skipped` may never be marked. False if a later leader was heard.
    fn follow(&mut self, term: u64, skipped: LogIndex) -> bool {
        if term > self.following.term {
            // An earlier leader's entries may be replaced by fewer, and their marks would then stay above the log's end.
            self.marks.limit(self.applied);
            self.following = Following {
                term,
                ..Following::default()
            };
        }
        let following = &mut self.following;
        if term == following.term && skipped > following.received {
            (following.floor, following.received) = (skipped, skipped);
        }
        term == following.term
    }

    /// The leader of a term is about to send a follower the entries up to `last`. `committed` is the last entry of that
    /// term which it calls committed.
    pub fn announce(
        &mut self,
        now: BootTime,
        (term, follower): (u64, NodeId),
        last: LogIndex,
        committed: Option<LogIndex>,
    ) -> Announcement {
        let wants_receipt = self.lead(now, term).is_some_and(|grants| {
            grants.send(last);
            grants.commit(committed.unwrap_or_default());
            grants.is_held_by(now, follower)
        });
        self.tick(now);
        Announcement {
            visible: self.visible,
            wants_receipt,
        }
    }

    /// True if a follower may hold a lease from this replica.
    #[must_use]
    pub fn is_held_by(&self, now: BootTime, follower: NodeId) -> bool {
        (self.grants.as_ref()).is_some_and(|grants| grants.is_held_by(now, follower))
    }

    /// A follower has marked the entries of a term up to `index`.
    pub fn take_receipt(
        &mut self,
        now: BootTime,
        (term, follower): (u64, NodeId),
        index: LogIndex,
    ) {
        if let Some(grants) = self.grants.as_mut().filter(|it| it.term == term) {
            grants.take_receipt(now, follower, index);
        }
        self.tick(now);
    }

    /// Grants or renews a lease, unless its holder is slow. The caller leads in this term, under a lease of its own.
    pub fn grant(&mut self, now: BootTime, term: u64, holder: HolderId) -> Option<ReadLease> {
        self.tick(now);
        let floor = self.lead(now, term)?.grant(now, holder)?;
        Some(ReadLease { term, floor })
    }

    /// These holders read nothing any more, and never will.
    pub fn release(&mut self, now: BootTime, is_gone: impl Fn(&HolderId) -> bool) {
        if let Some(grants) = &mut self.grants {
            grants.release(is_gone);
        }
        self.tick(now);
    }

    /// The leader of this term knows that nobody reads under a lease of an earlier one.
    pub fn end_earlier_leases(&mut self, now: BootTime, term: u64) {
        if let Some(grants) = self.lead(now, term) {
            grants.end_earlier();
        }
        self.tick(now);
    }

    /// Ends the leases that are over. Due at [`Self::next_end`].
    pub fn tick(&mut self, now: BootTime) {
        if let Some(grants) = &mut self.grants {
            self.visible = self.visible.max(grants.visible(now));
        }
    }

    /// When the next lease ends that may keep an entry from being visible.
    #[must_use]
    pub fn next_end(&self) -> Option<BootTime> {
        self.grants.as_ref()?.next_end()
    }

    /// The grants of a term that this replica leads, or has led; none if it has led a later one.
    fn lead(&mut self, now: BootTime, term: u64) -> Option<&mut Grants> {
        if self.grants.as_ref().is_none_or(|it| it.term < term) {
            self.grants = Some(Grants::new(now, term));
        }
        self.grants.as_mut().filter(|it| it.term == term)
    }
}
