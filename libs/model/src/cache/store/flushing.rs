//! Namespaces whose keys are being deleted, over many entries, as one operation.
//!
//! The mark tells each leader to go on deleting, and to show nobody a key without a value. The flush takes effect when the
//! mark goes.
//!
//! Invariant: a namespace loses its mark only when it has no value.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    CacheRefusal, CacheStore,
    receipt::{Receipt, SlotId},
};
use crate::{
    cache::id::{NamespaceId, Version},
    codec::{DecodeError, Reader, Sink, sections},
    types::id::ShardTime,
};

const SECTION: u8 = 93;

impl CacheStore {
    /// The namespaces that have the mark.
    #[must_use]
    pub const fn flushing(&self) -> &BTreeSet<NamespaceId> {
        &self.flushing
    }

    /// True if a namespace has the mark.
    #[must_use]
    pub fn is_flushing(&self, namespace: NamespaceId) -> bool {
        self.flushing.contains(&namespace)
    }

    pub(super) fn begin_flush(
        &mut self,
        now: ShardTime,
        namespace: NamespaceId,
        (slot, sequence): (SlotId, u64),
    ) -> Result<(), CacheRefusal> {
        self.check_namespace(namespace)?;
        let receipt = Receipt::new(sequence, &[]);
        let receipts = BTreeMap::from([(slot, receipt.clone())]);
        if !self.receipts.are_new(&receipts) {
            let version = Version::NONE;
            return Err(CacheRefusal::Outdated { version });
        }
        self.store_receipt(now, slot, receipt);
        self.flushing.insert(namespace);
        Ok(())
    }

    pub(super) fn end_flush(&mut self, namespace: NamespaceId) {
        let usage = self.index.usage.get(&namespace);
        if usage.is_none_or(|usage| usage.keys == 0) {
            self.flushing.remove(&namespace);
        }
    }

    pub(crate) fn encode_flushing(&self, out: &mut dyn Sink) {
        sections::encode(SECTION, &self.flushing, out);
    }

    pub(crate) fn decode_flushing(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.flushing = sections::decode(SECTION, input)?;
        let is_known = |namespace| self.namespaces.contains_key(namespace);
        match self.flushing.iter().all(is_known) {
            true => Ok(()),
            false => Err(DecodeError::Inconsistent {
                what: "a flush of no namespace",
            }),
        }
    }
}
