//! A change to the database.
//!
//! Invariant: a change is complete in itself, and does not depend on what is stored.

use super::family::Family;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Sets a key.
    Put(Family, Vec<u8>, Vec<u8>),
    /// Removes the keys from one up to and without another.
    DeleteRange(Family, Vec<u8>, Vec<u8>),
}

impl Op {
    pub(crate) const fn bytes(&self) -> usize {
        match self {
            Self::Put(_, first, second) | Self::DeleteRange(_, first, second) => {
                first.len() + second.len()
            }
        }
    }

    /// True if it changes which places in the journal are needed.
    pub(crate) const fn changes_log(&self) -> bool {
        matches!(
            self,
            Self::Put(Family::Log, ..) | Self::DeleteRange(Family::Log, ..)
        )
    }

    /// The key that it deletes, if it cannot delete another.
    pub(crate) fn deleted_key(&self) -> Option<&[u8]> {
        match self {
            Self::DeleteRange(_, from, to) => to.strip_suffix(&[0]).filter(|key| key == from),
            Self::Put(..) => None,
        }
    }

    pub(crate) const fn is_entry(&self) -> bool {
        matches!(self, Self::Put(Family::Log, ..))
    }
}
