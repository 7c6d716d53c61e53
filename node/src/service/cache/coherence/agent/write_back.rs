//! Committing what was acknowledged before it was committed.
//!
//! Invariant: it is committed after its namespace's delay, before a scan reads, and before the node stops.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use lockstep_model::{
    ShardId,
    cache::{
        id::{CacheKey, NamespaceId},
        line::LineEvent,
        operation::Operation,
    },
};
use tokio::time::sleep;

use super::{Agent, Asked, CallError, Pending};
use crate::service::cache::coherence::{
    lines::{Policy, Segment, Slot},
    now,
};

/// Bytes that a claim takes in a message beside its key, at most.
const CLAIM_BYTES: usize = 20;

impl Agent {
    /// Commits what a line has acknowledged, after its namespace's delay.
    pub(super) fn flush_later(self: &Arc<Self>, key: CacheKey, delay: Duration) {
        let agent = Arc::clone(self);
        tokio::spawn(async move {
            sleep(delay).await;
            let hash = agent.hash_of(&key);
            let mut segment = agent.segment(hash).write();
            if let Some(slot) = segment.if_open(hash, &key) {
                slot.is_to_flush = false;
                agent.step(&mut segment, hash, &key, None, LineEvent::Flush);
            }
        });
    }

    /// From now on nothing is acknowledged before it is committed; and what was is committed now. Near caches
    /// return their copies.
    ///
    /// # Errors
    /// If a home does not answer.
    pub async fn stop(self: &Arc<Self>) -> Result<(), CallError> {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.children.outwait(|lender| lender.close(now())).await;
        self.write_back(None).await
    }

    /// Commits what was acknowledged before: of one namespace, or of all.
    ///
    /// # Errors
    /// If a home does not answer.
    pub async fn write_back(
        self: &Arc<Self>,
        namespace: Option<NamespaceId>,
    ) -> Result<(), CallError> {
        let mut pending = VecDeque::new();
        for segment in &self.segments {
            let dirty = self.dirty(&segment.read(), namespace);
            for (key, shard) in dirty {
                // Who reads what is to be durable is answered when it is.
                let read = || Asked {
                    key: key.clone(),
                    shard,
                    policy: Policy::Durable,
                    limit: None,
                    identity: None,
                    sent: now(),
                    operation: Operation::Get,
                };
                let mut begun = self.begin_without_room(read());
                // There may be more than can wait at once.
                while let Err(CallError::Busy) = begun {
                    let Some(first) = pending.pop_front() else {
                        break;
                    };
                    Pending::wait(first).await?;
                    begun = self.begin_without_room(read());
                }
                pending.push_back(begun?);
            }
        }
        for pending in pending {
            pending.wait().await?;
        }
        Ok(())
    }

    /// The keys of a shard with writes that are acknowledged and not committed, as far as `bytes` reach.
    #[must_use]
    pub fn claims(&self, shard: ShardId, mut bytes: usize) -> Vec<CacheKey> {
        let mut claims = Vec::new();
        for segment in &self.segments {
            let dirty = self.dirty(&segment.read(), None);
            for (key, _) in dirty.into_iter().filter(|(_, of)| *of == shard) {
                let Some(left) = bytes.checked_sub(key.name().len() + CLAIM_BYTES) else {
                    return claims;
                };
                bytes = left;
                claims.push(key);
            }
        }
        claims
    }

    /// The lines of a segment that have something to commit.
    fn dirty(&self, segment: &Segment, namespace: Option<NamespaceId>) -> Vec<(CacheKey, ShardId)> {
        let busy = segment.busy.iter();
        let busy = busy
            .filter(|key| namespace.is_none_or(|namespace| key.namespace() == namespace))
            .filter_map(|key| segment.get(self.hash_of(key), key.namespace(), key.name()))
            .filter_map(Slot::as_open);
        let dirty = busy.filter(|slot| slot.line.has_acknowledged());
        dirty.map(|slot| (slot.key.clone(), slot.shard)).collect()
    }
}
