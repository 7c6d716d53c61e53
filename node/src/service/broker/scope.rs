//! Who hears whom. Redis's channels are shared by all databases, while rights are on single databases.
//!
//! Invariant: a message passes between two databases only if each side has a right to the other's, and never between tenants.

use bytes::Bytes;
use ring::digest::{SHA256, digest};

/// Whose databases, channels and scripts are meant: a hash of the tenant's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantId(Option<[u8; 16]>);

impl TenantId {
    /// Of callers that are not tenants.
    pub const SHARED: Self = Self(None);

    /// The hash is cryptographic, because tenants may choose their names.
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self::decode(digest(&SHA256, name.as_bytes()).as_ref())
    }

    /// Its form between nodes.
    #[must_use]
    pub fn encode(self) -> Bytes {
        self.0
            .map_or_else(Bytes::new, |hash| Bytes::copy_from_slice(&hash))
    }

    /// The reverse of [`Self::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        Self(bytes.first_chunk().copied())
    }
}

/// A set of database numbers below 64, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Databases(pub u64);

impl Databases {
    /// The set of one number; empty if that is too large.
    #[must_use]
    pub fn only(number: u32) -> Self {
        Self(1_u64.checked_shl(number).unwrap_or_default())
    }

    /// The lowest number; none if it is empty.
    #[must_use]
    pub fn first(self) -> Option<u8> {
        u8::try_from(self.0.trailing_zeros())
            .ok()
            .filter(|_| self.0 != 0)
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

/// A database of one tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseId {
    /// Whose it is.
    pub tenant: TenantId,
    /// Below 64.
    pub number: u8,
}

impl DatabaseId {
    /// None unless the namespace is named `redis-N` or `TENANT.redis-N`.
    #[must_use]
    pub fn of_namespace(name: &str) -> Option<Self> {
        let (tenant, digits) = match name.rsplit_once(".redis-") {
            Some((tenant, digits)) => (TenantId::of(tenant), digits),
            None => (TenantId::SHARED, name.strip_prefix("redis-")?),
        };
        let number: u8 = digits.parse().ok()?;
        let is_database = u32::from(number) < u64::BITS && number.to_string() == digits;
        is_database.then_some(Self { tenant, number })
    }

    /// From its form between nodes; none without a number.
    pub(super) fn decode(tenant: &[u8], number: Option<u32>) -> Option<Self> {
        Some(Self {
            tenant: TenantId::decode(tenant),
            number: u8::try_from(number?).ok()?,
        })
    }

    /// The set of only this one.
    #[must_use]
    pub fn only(self) -> Databases {
        Databases::only(self.number.into())
    }

    /// What it says about its keys reaches all who may read it.
    #[must_use]
    pub fn scope(self) -> Scope {
        Scope {
            tenant: self.tenant,
            selected: self.only(),
            allowed: Databases(u64::MAX),
        }
    }
}

/// A publisher's or subscriber's place among the databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// Whose databases they are.
    pub tenant: TenantId,
    /// The one that it has selected.
    pub selected: Databases,
    /// Those that a publisher may use, or a subscriber may read.
    pub allowed: Databases,
}

impl Scope {
    /// Whether `PUBSUB` shows it the other's subscriptions.
    pub(super) fn sees(self, other: Self) -> bool {
        self.tenant == other.tenant
            && (self.allowed.overlaps(other.selected) || self.selected.overlaps(other.selected))
    }

    pub(super) fn reaches(self, other: Self) -> bool {
        self.tenant == other.tenant
            && self.allowed.overlaps(other.selected)
            && other.allowed.overlaps(self.selected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_the_port_gives_are_databases() {
        let names = [
            "redis-7",
            "shop.redis-63",
            "redis-64",
            "redis-07",
            "redis-",
            "xredis-1",
        ];
        let of = |tenant, number| Some(DatabaseId { tenant, number });
        let expected = [
            of(TenantId::SHARED, 7),
            of(TenantId::of("shop"), 63),
            None,
            None,
            None,
            None,
        ];
        assert_eq!(names.map(DatabaseId::of_namespace), expected);
    }
}
