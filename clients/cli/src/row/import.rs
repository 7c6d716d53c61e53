//! The result of `cache import` as JSON.
//!
//! Invariant: as in [`super::cache`].

use serde::Serialize;

use super::{cache::text, hex_unless_text};

/// `cache import`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ImportReport {
    pub(crate) databases: Vec<ImportedDatabase>,
    pub(crate) not_copied: Vec<NotCopied>,
    /// True if more keys were not copied than are listed.
    pub(crate) truncated: bool,
}

/// Counts of keys.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ImportedDatabase {
    pub(crate) database: u32,
    pub(crate) namespace: String,
    pub(crate) copied: u64,
    /// Deleted or expired in Redis before they were read.
    pub(crate) vanished: u64,
    pub(crate) not_copied: u64,
    /// Only in Lockstep, and kept.
    pub(crate) extra: u64,
    /// Only in Lockstep, and deleted.
    pub(crate) pruned: u64,
}

/// A key that was left out.
#[derive(Debug, Serialize)]
pub(crate) struct NotCopied {
    pub(crate) database: u32,
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_hex: Option<String>,
    #[serde(skip)]
    pub(crate) bytes: Vec<u8>,
    pub(crate) reason: String,
}

impl NotCopied {
    pub(crate) fn new(database: u32, key: &[u8], reason: String) -> Self {
        Self {
            database,
            key: text(key),
            key_hex: hex_unless_text(key),
            bytes: key.to_vec(),
            reason,
        }
    }
}
