//! A shard's snapshot on disk.

pub(super) mod sending;
pub(super) mod snapshot_record;
pub(super) mod snapshot_store;
pub(super) mod stored_snapshot;
