//! A shard's [records](super::record) of jobs and resized semaphores.
//!
//! Invariant: a record stays until it is deleted, through recovery, backup and restore.

use std::{collections::BTreeMap, ops::Bound};

use super::{
    Locks,
    mode::Usage,
    record::LockRecord,
    reply::{Kernel, LockRefusal, Refusal, Reply},
};
use crate::{
    codec::{DecodeError, Reader, Sink, sections},
    collections::allocation::small_text,
    types::{id::LockName, page::Page},
};

/// Most records that clients can create in a shard: every checkpoint writes them all. A restore into fewer shards may
/// bring more.
const MAX_RECORDS: usize = 131_072;

/// The tag of the records in a snapshot.
const SECTION: u8 = 61;

impl Locks {
    /// Creates a record, or replaces one of the same kind.
    pub(super) fn put_record(
        &mut self,
        name: &LockName,
        record: LockRecord,
    ) -> Result<(), Refusal> {
        let present = match (self.records.get(name), &record) {
            (Some(LockRecord::Job(_)), LockRecord::Semaphore { .. }) => Usage::Lock,
            (Some(LockRecord::Semaphore { size }), LockRecord::Job(_)) => {
                Usage::Semaphore { of: *size }
            }
            (None, _) if self.records.len() >= MAX_RECORDS => {
                return Err(LockRefusal::TooManyRecords { limit: MAX_RECORDS }.into());
            }
            (Some(_) | None, _) => {
                self.insert_record(name, record);
                return Ok(());
            }
        };
        let name = name.to_string();
        Err(LockRefusal::OtherRecord { name, present }.into())
    }

    fn insert_record(&mut self, name: &LockName, record: LockRecord) {
        match self.records.get(name) {
            Some(present) => self.allocated.subtract(present.memory()),
            None => self.allocated.add(small_text(name.as_str())),
        }
        self.allocated.add(record.memory());
        self.records.insert(name.clone(), record);
    }

    /// Only of a free name: a semaphore's users may have named different sizes, and a run could not be completed.
    pub(super) fn delete_record(&mut self, name: &LockName) -> Result<Reply, Refusal> {
        if self.records.contains_key(name) && self.table.get(name).is_some() {
            let name = name.to_string();
            return Err(LockRefusal::Unavailable { name }.into());
        }
        if let Some(record) = self.records.remove(name) {
            self.allocated
                .subtract(small_text(name.as_str()) + record.memory());
        }
        Ok(Reply::Done)
    }

    pub(crate) fn list_records(
        &self,
        prefix: &str,
        after: Option<&LockName>,
        limit: u32,
    ) -> Page<(LockName, LockRecord)> {
        let least = LockName::new(prefix).ok();
        let from = match (after, &least) {
            (Some(after), _) if after.as_str() >= prefix => Bound::Excluded(after),
            (_, Some(least)) => Bound::Included(least),
            (_, None) => Bound::Unbounded,
        };
        let records = self.records.range_from(from);
        let records = records.skip_while(|(name, _)| name.as_str() < prefix);
        let records = records.take_while(|(name, _)| name.as_str().starts_with(prefix));
        Page::of(records.map(|(name, it)| (name.clone(), it.clone())), limit)
    }

    /// Loads records of a backup. Clients may take locks during a restore, so a name may be in use already.
    pub(crate) fn import_records(
        &mut self,
        kernel: &mut Kernel,
        records: Vec<(LockName, LockRecord)>,
    ) {
        for (name, record) in records {
            if self.records.contains_key(&name) {
                continue;
            }
            self.insert_record(&name, record.clone());
            if let LockRecord::Semaphore { size } = record {
                self.apply_size(kernel, &name, size);
            }
        }
        self.settle(kernel);
    }

    pub(crate) fn encode_records(&self, out: &mut dyn Sink) {
        let records = self.records.iter();
        let records: BTreeMap<_, _> = records
            .map(|(name, record)| (name.clone(), record.clone()))
            .collect();
        sections::encode(SECTION, &records, out);
    }

    pub(crate) fn decode_records(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let records: BTreeMap<LockName, LockRecord> = sections::decode(SECTION, input)?;
        self.records = records.into();
        self.recount_memory();
        self.restore_sizes()
    }
}
