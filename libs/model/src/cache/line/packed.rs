//! The compact form of a line with nothing under way, which nearly all lines are.
//!
//! Invariant: unpacking gives back the line that was packed, and both forms answer reads alike.

use std::sync::Arc;

use super::{Line, Mesi, State};
use crate::{
    cache::{
        content::Content,
        id::{
            BootTime, CacheKey, CacheValue, GrantNumber, Kind, LeaseNumber, MAX_LONG_KEY_BYTES,
            NamespaceId, Version,
        },
        lease::Link,
        message::Mode,
    },
    codec::{Decode, Encode as _, Reader},
};

/// The value's kind is kept above so many bits of the name's length: a packed line has no byte to spare.
const NAME_BITS: u32 = 13;
const _: () = assert!(MAX_LONG_KEY_BYTES < 1 << NAME_BITS);

/// A line and its key.
#[derive(Debug)]
pub struct PackedLine {
    namespace: NamespaceId,
    /// The key's name, then what no read needs, encoded: the grant and the answers.
    bytes: Box<[u8]>,
    /// With the kind: see [`NAME_BITS`].
    name_len: u16,
    /// None if the line is not granted.
    mode: Option<Mode>,
    lease: LeaseNumber,
    value: Option<Arc<[u8]>>,
    version: Version,
    expires: Deadline,
}

/// A [`BootTime`] in the five bytes that a packed line has to spare: up to 34 years. The greatest stands for none.
#[derive(Clone, Copy, Debug)]
struct Deadline([u8; 5]);

impl Deadline {
    const NONE: BootTime = BootTime((1 << 40) - 1);

    fn new(expires: Option<BootTime>) -> Self {
        let expires = expires.unwrap_or(Self::NONE).min(Self::NONE);
        let [bytes @ .., _, _, _] = expires.0.to_le_bytes();
        Self(bytes)
    }

    #[inline]
    const fn get(self) -> BootTime {
        let [first, second, third, fourth, fifth] = self.0;
        BootTime(u64::from_le_bytes([
            first, second, third, fourth, fifth, 0, 0, 0,
        ]))
    }
}

impl PackedLine {
    /// Packs a line, unless it is busy, lent or empty.
    #[must_use]
    pub fn pack(key: &CacheKey, line: &Line) -> Option<Self> {
        let Line {
            state,
            content: Some(content),
            expires,
            calls,
            own: None,
            lent: None,
        } = line
        else {
            return None;
        };
        if !calls.is_empty() {
            return None;
        }
        let (mode, lease, grant) = match *state {
            State::Free => (None, LeaseNumber(0), GrantNumber(0)),
            State::Shared { lease, grant } => (Some(Mode::Shared), lease, grant),
            State::Owned {
                lease,
                grant,
                writes: None,
            } => (Some(Mode::Exclusive), lease, grant),
            State::Asked { .. } | State::Owned { .. } => return None,
        };
        let mut cold = Vec::new();
        grant.encode_into(&mut cold);
        content.answers.encode_into(&mut cold);
        let kind = content.value.as_ref().map_or(Kind::Bytes, CacheValue::kind);
        Some(Self {
            namespace: key.namespace(),
            bytes: [key.name(), &cold].concat().into(),
            name_len: u16::try_from(key.name().len()).ok()? | ((kind as u16) << NAME_BITS),
            mode,
            lease,
            value: content.value.clone().map(|value| value.0),
            version: content.version,
            expires: Deadline::new(*expires),
        })
    }

    #[inline]
    fn name_and_rest(&self) -> (&[u8], &[u8]) {
        self.bytes
            .split_at((self.name_len % (1 << NAME_BITS)).into())
    }

    #[inline]
    fn value(&self) -> Option<CacheValue> {
        let kind = Kind::from_number((self.name_len >> NAME_BITS).into())?;
        self.value.clone().map(|bytes| CacheValue(bytes, kind))
    }

    /// As [`Line::expires`].
    #[must_use]
    #[inline]
    pub fn expires(&self) -> Option<BootTime> {
        Some(self.expires.get()).filter(|expires| *expires != Deadline::NONE)
    }

    /// The line that was packed.
    #[must_use]
    pub fn unpack(&self) -> (CacheKey, Line) {
        let (name, cold) = self.name_and_rest();
        let key = CacheKey::from_prefix(self.namespace, name);
        // `pack` wrote these bytes. Besides, it is always safe to forget an idle line.
        let Ok((grant, answers)) = Decode::decode_from(&mut Reader::new(cold)) else {
            return (key, Line::default());
        };
        let lease = self.lease;
        let line = Line {
            state: match self.mode {
                None => State::Free,
                Some(Mode::Shared) => State::Shared { lease, grant },
                Some(Mode::Exclusive) => State::Owned {
                    lease,
                    grant,
                    writes: None,
                },
            },
            content: Some(Content {
                value: self.value(),
                version: self.version,
                answers,
            }),
            expires: self.expires(),
            ..Line::default()
        };
        (key, line)
    }

    /// The namespace and the name of its key.
    #[must_use]
    #[inline]
    pub fn key(&self) -> (NamespaceId, &[u8]) {
        (self.namespace, self.name_and_rest().0)
    }

    /// As [`Line::mesi`].
    #[must_use]
    #[inline]
    pub fn mesi(&self, now: BootTime, link: &Link) -> Mesi {
        let is_leased = self.lease == link.lease() && link.is_open(now);
        match self.mode.filter(|_| is_leased) {
            None => Mesi::Invalid,
            Some(Mode::Shared) => Mesi::Shared,
            Some(Mode::Exclusive) => Mesi::Exclusive,
        }
    }

    /// As [`Line::hit`].
    #[must_use]
    #[inline]
    pub fn hit(&self, now: BootTime, link: &Link) -> Option<(Option<CacheValue>, Version)> {
        (self.mesi(now, link) != Mesi::Invalid && now < self.expires.get())
            .then(|| (self.value(), self.version))
    }

    /// The version of the copy that it keeps.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Bytes of its key, value and answers.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let value = self.value.as_ref();
        self.bytes.len() + value.map_or(0, |value| value.len())
    }
}
