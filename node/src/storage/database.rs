//! The records in RocksDB: their column families, envelope and encryption, and how damage is detected.

pub(super) mod cipher;
pub(super) mod corrupt;
pub(super) mod damage;
pub(super) mod engine;
pub(super) mod family;
pub(super) mod flush_timer;
pub(super) mod membership;
pub(super) mod meta_record;
pub(super) mod op;
pub(super) mod record;
pub(super) mod records;
pub(super) mod stale_tables;
