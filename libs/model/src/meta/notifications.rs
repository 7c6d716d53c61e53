//! Which keyspace notifications each Redis database publishes: a table of the meta shard.
//!
//! Invariants: no shard's state depends on it. A change that is repeated, or refused, changes nothing.

use std::collections::BTreeMap;

use crate::codec::{Decode, DecodeError, Encode, Reader, count_within, fields};

/// Most databases with a setting: all those of a thousand tenants. Every node holds the whole table.
pub const MAX_NOTIFYING_DATABASES: usize = 65_536;
/// A tenant is named by a hash of this size.
const MAX_TENANT_BYTES: usize = 16;

/// The table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notifications {
    /// Counts its changes.
    pub revision: u64,
    /// By tenant and number, as in [`NotificationChange`]. Never 0.
    pub classes: BTreeMap<(Vec<u8>, u8), u32>,
}

/// A change of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotificationChange {
    /// Whose databases: a hash of the tenant's name, or empty for those of no tenant.
    pub tenant: Vec<u8>,
    /// One bit for each number.
    pub databases: u64,
    /// One bit for each letter of "g$lshzxetdnKEm", the lowest first.
    pub classes: u32,
}

impl Notifications {
    /// Returns the revision afterwards; none if the table has no room.
    pub(super) fn apply(&mut self, change: &NotificationChange) -> Option<u64> {
        let numbers = (0..64_u8).filter(|number| change.databases & (1_u64 << *number) != 0);
        let mut keys: Vec<_> = numbers.map(|it| (change.tenant.clone(), it)).collect();
        keys.retain(|key| self.classes.get(key).copied().unwrap_or(0) != change.classes);
        let new = keys.iter().filter(|key| !self.classes.contains_key(*key));
        if self.classes.len() + new.count() > MAX_NOTIFYING_DATABASES {
            return None;
        }
        self.revision = self.revision.saturating_add(u64::from(!keys.is_empty()));
        for key in keys {
            if change.classes == 0 {
                self.classes.remove(&key);
            } else {
                self.classes.insert(key, change.classes);
            }
        }
        Some(self.revision)
    }
}

fields!(Notifications {
    revision,
    classes: count_within("number of databases", 0..=MAX_NOTIFYING_DATABASES),
});
fields!(NotificationChange {
    tenant: count_within("length of a tenant's hash", 0..=MAX_TENANT_BYTES),
    databases,
    classes,
});
