//! Who hears whom. Redis's channels are shared by all databases, while rights are on single databases.
//!
//! Invariant: a message passes between two databases only if each side has a right to the other's.

/// A set of database numbers below 64, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Databases(pub u64);

impl Databases {
    /// The set of one number; empty if that is too large.
    #[must_use]
    pub fn only(number: u32) -> Self {
        Self(1_u64.checked_shl(number).unwrap_or_default())
    }

    /// True if they have a database in common.
    #[must_use]
    pub const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// True if it has all of the other's.
    #[must_use]
    pub const fn includes(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// A publisher's or subscriber's place among the databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// The one that it has selected.
    pub selected: Databases,
    /// Those that a publisher may use, or a subscriber may read.
    pub allowed: Databases,
}

impl Scope {
    pub(super) const fn reaches(self, other: Self) -> bool {
        self.allowed.overlaps(other.selected) && other.allowed.overlaps(self.selected)
    }
}
