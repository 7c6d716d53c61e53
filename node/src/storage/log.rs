//! A shard's Raft log, and the vote and marks beside it.

pub(super) mod blocks;
pub(super) mod ends;
pub(super) mod log_entry;
pub(super) mod log_mark;
pub(super) mod log_reader;
pub(super) mod log_sizes;
pub(super) mod log_store;
pub(super) mod place_record;
pub(super) mod reach_record;
pub(super) mod tail;
pub(super) mod vote_record;
