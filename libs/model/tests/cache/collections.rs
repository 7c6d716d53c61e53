//! Collections against a naive model: alone, in programs, and through the log, snapshots and backups.

mod elements;
mod field_ttls;
mod heavy;
mod naive;
mod programs;
mod shard;
mod storage;
mod streams;
mod strings;
