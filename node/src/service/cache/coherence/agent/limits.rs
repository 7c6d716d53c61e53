//! The agent's part in the limits of namespaces: lines spend credit, and homes hear which keys are used.
//!
//! Invariants: every step of a line in a limited namespace is settled with its quota; a key is in a report at most
//! once.

use std::sync::Arc;

use lockstep_model::cache::{
    id::{CacheKey, NamespaceId},
    line::{Access, LineEffect, LineEvent, Mesi},
    message::LineToHome,
    quota::{Credit, Stepped},
};

use super::Agent;
use crate::service::cache::coherence::{lease::Lease, lines::OpenLine, now};

impl Agent {
    /// Lets a line take a step, within its namespace's limit if that has one.
    pub(super) fn step_line(
        self: &Arc<Self>,
        lease: &Lease,
        slot: &mut OpenLine,
        access: &mut Access<'_>,
        event: LineEvent,
    ) -> Vec<LineEffect> {
        let mut limited = slot
            .limit
            .map(|counted| (counted, lease.reports.quotas.lock()));
        let quota = limited.as_mut().map(|(counted, quotas)| {
            let quota = quotas.entry(slot.key.namespace()).or_default();
            access.allowance = Some(quota.allow(&slot.key, *counted));
            quota
        });
        let mut effects = slot.line.step(access, event);
        if slot.line.wants_back() {
            effects.extend(self.reclaim(slot, access));
        }
        if let Some((quota, allowance)) = quota.zip(access.allowance.take()) {
            let is_write =
                |it: &LineEffect| matches!(it, LineEffect::Send(LineToHome::Write { .. }));
            let state = slot.line.mesi(access.now, access.link);
            let stepped = Stepped {
                has_sent: effects.iter().any(is_write),
                is_dirty: state == Mesi::Modified,
                has_unsent: slot.line.has_unsent(),
                is_away: state == Mesi::Invalid && slot.line.is_busy(),
            };
            let was = (quota.is_idle(), quota.lacks_credit());
            quota.settle(&slot.key, &allowance, stepped);
            if was != (quota.is_idle(), quota.lacks_credit()) {
                self.reports_due.notify_waiters();
            }
        }
        effects
    }

    /// A home has answered a report: the writes that waited for it go on.
    pub fn credit(self: &Arc<Self>, lease: &Lease, namespace: NamespaceId, credit: Credit) {
        let keys = {
            let mut quotas = lease.reports.quotas.lock();
            let quota = quotas.get_mut(&namespace);
            quota.map_or_else(Vec::new, |quota| quota.receive(now(), credit))
        };
        let event = match credit.is_contended {
            true => LineEvent::Flush,
            false => LineEvent::LeaseChanged,
        };
        for key in keys {
            let hash = self.hash_of(&key);
            let mut segment = self.segment(hash).write();
            let open = segment.if_open(hash, &key);
            if open.is_some_and(|open| open.limit.is_some()) {
                self.step(&mut segment, hash, &key, None, event.clone());
            } else if let Some(quota) = lease.reports.quotas.lock().get_mut(&namespace) {
                // Its caller has given up.
                quota.stop_waiting(&key);
            }
        }
    }

    /// A key of an evicting namespace was used, here or in a near cache.
    pub fn note_use(&self, namespace: NamespaceId, name: &[u8]) {
        let hash = self.hash(namespace, name);
        let segment = self.segment(hash).read();
        let Some(slot) = segment.get(hash, namespace, name) else {
            return;
        };
        slot.mark();
        if slot.begin_report()
            && let Some(lease) = self.leases.get(&slot.shard)
            && let Ok(key) = CacheKey::long(namespace, name)
        {
            match lease.reports.add_used(key) {
                None => slot.end_report(),
                Some(1) => self.reports_due.notify_waiters(),
                Some(_) => {}
            }
        }
    }

    /// The keys of a shard that were used since the last call.
    #[must_use]
    pub fn take_used(&self, lease: &Lease) -> Vec<CacheKey> {
        let keys = lease.reports.take_used();
        for key in &keys {
            let hash = self.hash_of(key);
            let segment = self.segment(hash).read();
            if let Some(slot) = segment.get(hash, key.namespace(), key.name()) {
                slot.end_report();
            }
        }
        keys
    }
}
