//! Lending lines to near caches, and taking them back.
//!
//! Invariant: a line that waits for its copies is looked at again when one is returned, and when the last is due.

use std::{sync::Arc, time::Duration};

use lockstep_model::cache::{
    id::{BootTime, CacheKey, ChildId, Kind, LoanNumber},
    lender::StillLent,
    line::{Access, LineEffect, LineEvent},
};
use tokio::time::sleep;

use super::Agent;
use crate::service::cache::coherence::{lines::OpenLine, now};

impl Agent {
    /// Lends a child a copy of a line, if that is possible now.
    pub fn lend(&self, child: ChildId, key: &CacheKey) {
        let hash = self.hash_of(key);
        let mut segment = self.segment(hash).write();
        if let Some(slot) = segment.open(hash, key)
            && let Some(lease) = self.leases.get(&slot.shard)
        {
            // Held until the loan is recorded: whoever ends the lease finds it.
            let present = lease.read();
            let (now, key, line) = (now(), (slot.shard, &slot.key), &mut slot.line);
            let value = line
                .hit(now, &present.link)
                .and_then(|it| it.value.as_ref());
            // A near cache would take a hash for plain bytes.
            if value.is_none_or(|value| value.kind() == Kind::Bytes) {
                self.children
                    .decide(|lender| lender.lend(now, child, key, line, &present.link));
            }
        }
        segment.settle(hash, key, &self.room);
    }

    /// A child has dropped a copy.
    pub fn take_back(self: &Arc<Self>, child: ChildId, key: &CacheKey, number: LoanNumber) {
        let hash = self.hash_of(key);
        let mut segment = self.segment(hash).write();
        let Some(slot) = segment.if_open(hash, key) else {
            return;
        };
        self.children
            .decide(|lender| lender.returned(child, (slot.shard, key), number));
        if slot.line.wants_back() {
            self.step(&mut segment, hash, key, None, LineEvent::LeaseChanged);
        }
    }

    /// Renews the lease that a child asked for at `sent`, by its clock.
    pub fn renew_child(&self, child: ChildId, sent: BootTime) {
        // One may be closed a moment later. Its home honours it until the copies are back.
        let links = self
            .leases()
            .map(|lease| (lease.shard, lease.read().link.clone()));
        let links = links.collect();
        self.children
            .decide(|lender| lender.renew(now(), child, sent, &links));
    }

    /// Recalls the copies of a line. What the line does, if they are all back.
    pub(super) fn reclaim(
        self: &Arc<Self>,
        slot: &mut OpenLine,
        access: &mut Access<'_>,
    ) -> Vec<LineEffect> {
        let (key, line) = ((slot.shard, &slot.key), &mut slot.line);
        let reclaimed = self
            .children
            .decide(|lender| lender.reclaim(key, line, access));
        if let Err(StillLent(due)) = reclaimed
            && !std::mem::replace(&mut slot.is_to_reclaim, true)
        {
            tokio::spawn(Arc::clone(self).reclaim_at(due, slot.key.clone()));
        }
        reclaimed.unwrap_or_default()
    }

    async fn reclaim_at(self: Arc<Self>, due: BootTime, key: CacheKey) {
        sleep(Duration::from_millis(due.since(now()).0)).await;
        let hash = self.hash_of(&key);
        let mut segment = self.segment(hash).write();
        if let Some(slot) = segment.if_open(hash, &key) {
            slot.is_to_reclaim = false;
            self.step(&mut segment, hash, &key, None, LineEvent::LeaseChanged);
        }
    }
}
