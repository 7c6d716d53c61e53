//! The bodies of messages, which stay in the log entries that brought them until their space is given back.

pub(super) mod body_store;
pub(super) mod collector;
pub(super) mod entry_ranges;
pub(super) mod garbage;
pub(super) mod inline;
pub(super) mod kept_entries;
pub(super) mod pin;
pub(super) mod recent_entries;
pub(super) mod rewrite;
pub(super) mod segment_use;
pub(super) mod single_body;
pub(super) mod trim;
