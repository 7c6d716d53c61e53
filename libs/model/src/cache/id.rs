//! The identifiers and units of the cache.
//!
//! Invariant: a [`CacheKey`] and a [`CacheValue`] are within their bounds wherever they are found.

use std::{fmt, sync::Arc};

pub use crate::types::name::Name as NamespaceName;

use crate::{
    codec::{
        Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, put_count, put_varint,
        tagged,
    },
    types::{
        id::{Millis, NodeId},
        number::number,
    },
};

/// Longest key in bytes: it is kept in memory wherever its line is, and at its home.
pub const MAX_KEY_BYTES: usize = 1_024;
/// Longest key of the Redis port: a packed line has 13 bits for the length.
pub const MAX_LONG_KEY_BYTES: usize = 8_000;
/// Largest value in bytes that a namespace may allow: an entry of the log holds some of them.
pub const MAX_VALUE_BYTES: usize = 16 << 20;

number! {
    /// A namespace of keys, for as long as it exists. Given by the meta shard; never 0, never given
    /// again.
    NamespaceId(u64)
}
number! {
    /// A leader's time in office: the Raft term, counted on over a restored backup.
    Term(u64)
}
number! {
    /// The number of an agent's lease from a home: ascending, never given twice by one agent. What was
    /// granted under one lease is void under the next.
    LeaseNumber(u64)
}
number! {
    /// The number of an agent's request for a line: ascending.
    RequestNumber(u64)
}
number! {
    /// The number of a grant of a line: ascending within the home's term.
    GrantNumber(u64)
}
number! {
    /// A reservation of keys at their home: its node's own handle, never sent.
    ReservationId(u64)
}
number! {
    /// A change of a key that has a Redis behind it: ascending in its shard, from 1.
    Change(u64)
}
number! {
    /// A near cache, for as long as its stream to an agent lasts: the agent's own handle, never sent.
    ChildId(u64)
}
number! {
    /// The number of a copy that an agent has lent to a near cache: ascending.
    LoanNumber(u64)
}
number! {
    /// How a caller waits at its agent: the server's own handle, never sent.
    CallId(u64)
}
number! {
    /// How a client of the cache calls itself: random, so that two do not meet by chance.
    ClientId(u64)
}
number! {
    /// Milliseconds of one machine's clock that also counts while the machine sleeps. Not comparable with
    /// another machine's; the rates of two differ by less than [`super::lease::DRIFT`].
    BootTime(u64)
}

impl BootTime {
    /// This time plus a span, saturating.
    #[must_use]
    pub const fn plus(self, span: Millis) -> Self {
        Self(self.0.saturating_add(span.0))
    }

    /// This time less a span, saturating.
    #[must_use]
    pub const fn before(self, span: Millis) -> Self {
        Self(self.0.saturating_sub(span.0))
    }

    /// The span from `earlier` to this time; zero if it is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

/// The cache controller of one server process. A node that restarts is another agent: it knows nothing of
/// what it had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentId {
    /// On which node.
    pub node: NodeId,
    /// Which of its processes: random, so that two do not meet by chance.
    pub incarnation: u64,
}

fields!(AgentId { node, incarnation });

impl fmt::Display for AgentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.incarnation)
    }
}

/// The version of a key's value. Versions of one key only grow: a later grant has a greater number, a
/// later home a greater term, and its owner counts what it writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// Of the home that granted the line to the writer.
    pub term: Term,
    /// Under which the writer owned it.
    pub grant: GrantNumber,
    /// Which write under this grant: from 1.
    pub sequence: u64,
}

impl Version {
    /// That of a key which was never written.
    pub const NONE: Self = Self {
        term: Term(0),
        grant: GrantNumber(0),
        sequence: 0,
    };
}

fields!(Version {
    term,
    grant,
    sequence
});

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.term, self.grant, self.sequence)
    }
}

/// A text is no version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a version: write it as it was given, such as 3.17.2")]
pub struct NoVersion;

impl std::str::FromStr for Version {
    type Err = NoVersion;

    fn from_str(text: &str) -> Result<Self, NoVersion> {
        let numbers: Result<Vec<u64>, _> = text.split('.').map(str::parse).collect();
        match numbers.map_err(|_| NoVersion)?.as_slice() {
            [term, grant, sequence] => Ok(Self {
                term: Term(*term),
                grant: GrantNumber(*grant),
                sequence: *sequence,
            }),
            _ => Err(NoVersion),
        }
    }
}

/// Bytes are too many, or too few.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSize {
    /// The length of a key is out of its bounds.
    #[error("a key of {len} bytes: give it 1 to {max}")]
    Key {
        /// The bound.
        max: usize,
        /// Its length in bytes.
        len: usize,
    },
    /// A value is over the bound of all namespaces.
    #[error("a value of {len} bytes is too large: at most {MAX_VALUE_BYTES} are possible")]
    Value {
        /// Its length in bytes.
        len: usize,
    },
}

/// A key of a namespace: 1 to [`MAX_LONG_KEY_BYTES`] bytes. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CacheKey {
    namespace: NamespaceId,
    pub(super) name: Arc<[u8]>,
}

impl CacheKey {
    /// Checks the bounds.
    ///
    /// # Errors
    /// If the name is empty or over [`MAX_KEY_BYTES`].
    pub fn new(namespace: NamespaceId, name: &[u8]) -> Result<Self, BadSize> {
        Self::within(namespace, name, MAX_KEY_BYTES)
    }

    /// As [`Self::new`], up to [`MAX_LONG_KEY_BYTES`].
    ///
    /// # Errors
    /// If the name is empty or longer.
    pub fn long(namespace: NamespaceId, name: &[u8]) -> Result<Self, BadSize> {
        Self::within(namespace, name, MAX_LONG_KEY_BYTES)
    }

    fn within(namespace: NamespaceId, name: &[u8], max: usize) -> Result<Self, BadSize> {
        match name.len() {
            len if len == 0 || len > max => Err(BadSize::Key { max, len }),
            _ => Ok(Self::from_prefix(namespace, name)),
        }
    }

    /// Where the keys of a namespace begin that begin with these bytes. No key itself if there are none.
    pub(super) fn from_prefix(namespace: NamespaceId, prefix: &[u8]) -> Self {
        let name = prefix.into();
        Self { namespace, name }
    }

    /// The key that another's name was taken from.
    pub(super) const fn from_shared(namespace: NamespaceId, name: Arc<[u8]>) -> Self {
        Self { namespace, name }
    }

    /// Where it belongs.
    #[must_use]
    pub const fn namespace(&self) -> NamespaceId {
        self.namespace
    }

    pub(crate) const fn namespace_mut(&mut self) -> &mut NamespaceId {
        &mut self.namespace
    }

    /// Its name there.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }
}

impl fmt::Debug for CacheKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name.escape_ascii())
    }
}

impl Encode for CacheKey {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.namespace.encode_into(out);
        put_count(out, self.name.len());
        out.extend_from_slice(&self.name);
    }
}

impl Decode for CacheKey {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let namespace = Decode::decode_from(input)?;
        let len = input.count()?;
        check_bounds("key's length", len as u64, 1, MAX_LONG_KEY_BYTES as u64)?;
        let name = input.take(len)?.into();
        Ok(Self { namespace, name })
    }
}

/// What the bytes of a value are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Whatever their writer likes.
    #[default]
    Bytes,
    /// The fields of a Redis hash. Only a transaction writes one.
    Hash,
    /// Distinct members.
    Set,
    /// Distinct members, ordered by their scores.
    SortedSet,
    /// Items in the order that their writers gave them.
    List,
    /// Entries in the order of their ids, and consumer groups.
    Stream,
}

impl Kind {
    /// The inverse of `kind as u64`, which is part of a value's encoding.
    pub(super) const fn from_number(number: u64) -> Option<Self> {
        Some(match number {
            0 => Self::Bytes,
            1 => Self::Hash,
            2 => Self::Set,
            3 => Self::SortedSet,
            4 => Self::List,
            5 => Self::Stream,
            _ => return None,
        })
    }
}

tagged!(Kind, "kind of a value", {
    1 => Bytes,
    2 => Hash,
    3 => Set,
    4 => SortedSet,
    5 => List,
    21 => Stream,
});

/// A value's kind is encoded above so many bits of its length.
const LENGTH_BITS: u32 = 32;

/// A value: up to [`MAX_VALUE_BYTES`], and their kind. An empty one stands for a collection. Cheap to clone.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CacheValue(pub(super) Arc<[u8]>, pub(super) Kind);

impl CacheValue {
    /// Checks the bound.
    ///
    /// # Errors
    /// If there are more than [`MAX_VALUE_BYTES`].
    pub fn new(bytes: &[u8]) -> Result<Self, BadSize> {
        match bytes.len() {
            0..=MAX_VALUE_BYTES => Ok(Self(bytes.into(), Kind::Bytes)),
            len => Err(BadSize::Value { len }),
        }
    }

    /// A number, as clients count in it: its decimal digits, as Redis keeps them.
    #[must_use]
    pub fn of_number(number: i64) -> Self {
        Self(number.to_string().as_bytes().into(), Kind::Bytes)
    }

    /// The same bytes, of another kind.
    #[must_use]
    pub fn with_kind(self, kind: Kind) -> Self {
        Self(self.0, kind)
    }

    /// What the bytes are.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.1
    }

    /// The number that it is, if it is one.
    #[must_use]
    pub fn number(&self) -> Option<i64> {
        match self.1 {
            Kind::Bytes => str::from_utf8(&self.0).ok()?.parse().ok(),
            Kind::Hash | Kind::Set | Kind::SortedSet | Kind::List | Kind::Stream => None,
        }
    }

    /// The bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for CacheValue {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Encode for CacheValue {
    fn encode_into(&self, out: &mut dyn Sink) {
        let mark = (self.1 as u64) << LENGTH_BITS;
        put_varint(out, self.0.len() as u64 + mark);
        out.extend_from_slice(&self.0);
    }
}

impl Decode for CacheValue {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let marked = input.varint()?;
        let kind = Kind::from_number(marked >> LENGTH_BITS).unwrap_or_default();
        let len = marked - ((kind as u64) << LENGTH_BITS);
        check_bounds("value's length", len, 0, MAX_VALUE_BYTES as u64)?;
        let len = usize::try_from(len).map_err(|_| DecodeError::BadInteger)?;
        Ok(Self(input.take(len)?.into(), kind))
    }
}

impl fmt::Debug for CacheValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0..=32 => write!(f, "\"{}\"", self.0.escape_ascii()),
            len => write!(f, "{len} bytes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_they_are_written() {
        let version = Version {
            term: Term(3),
            grant: GrantNumber(17),
            sequence: 2,
        };
        assert_eq!(version.to_string().parse(), Ok(version));
        for text in ["", "1", "1.2", "1.2.3.4", "1.2.x", "1.2.-3"] {
            assert_eq!(text.parse::<Version>(), Err(NoVersion), "{text:?}");
        }
    }
}
