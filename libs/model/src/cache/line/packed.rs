//! The compact form of a line with nothing under way, which nearly all lines are.
//!
//! Invariant: unpacking gives back the line that was packed, and both forms answer reads alike.

use super::{Line, Mesi, State};
use crate::{
    cache::{
        content::Content,
        id::{BootTime, CacheKey, CacheValue, GrantNumber, LeaseNumber, NamespaceId, Version},
        lease::Link,
        message::Mode,
    },
    codec::{Decode, Encode as _, Reader},
};

/// A line and its key.
#[derive(Debug)]
pub struct PackedLine {
    namespace: NamespaceId,
    /// The key's name, then what no read needs, encoded: the grant and the answers.
    bytes: Box<[u8]>,
    name_len: u16,
    /// None if the line is not granted.
    mode: Option<Mode>,
    lease: LeaseNumber,
    value: Option<CacheValue>,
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
        Some(Self {
            namespace: key.namespace(),
            bytes: [key.name(), &cold].concat().into(),
            name_len: key.name().len().try_into().ok()?,
            mode,
            lease,
            value: content.value.clone(),
            version: content.version,
            expires: Deadline::new(*expires),
        })
    }

    /// The line that was packed.
    #[must_use]
    pub fn unpack(&self) -> (CacheKey, Line) {
        let (name, cold) = self.bytes.split_at(self.name_len.into());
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
                value: self.value.clone(),
                version: self.version,
                answers,
            }),
            expires: Some(self.expires.get()).filter(|expires| *expires != Deadline::NONE),
            ..Line::default()
        };
        (key, line)
    }

    /// The namespace and the name of its key.
    #[must_use]
    #[inline]
    pub fn key(&self) -> (NamespaceId, &[u8]) {
        (self.namespace, self.bytes.split_at(self.name_len.into()).0)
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
            .then(|| (self.value.clone(), self.version))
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
        self.bytes.len() + value.map_or(0, |value| value.as_bytes().len())
    }
}
