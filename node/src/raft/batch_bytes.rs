//! What a log entry carries: an encoded batch of commands, and the bodies that come with them.
//!
//! ```text
//! count u32 | for each body: end u32, checksum u32 | bodies | batch
//! ```
//!
//! Numbers are little-endian; a body's end counts from where the first one begins. An entry
//! that is purged from the log can be *trimmed* to the bodies that are still alive:
//!
//! ```text
//! count u32, with its highest bit set | for each body: end u32, checksum u32 | for each body: ordinal u32 | bodies
//! ```
//!
//! Invariants: what a batch does depends on no body, and whoever reads a body decodes no batch; a body
//! is given out only if its checksum is right.

use std::{cmp::Ordering, collections::BTreeMap, fmt, ops::Range};

use bytes::{BufMut as _, Bytes, BytesMut};
use lockstep_model::{
    Batch,
    body::{Body, BodyRef},
};

/// A larger entry may take a tenth of a second to encode, decode or apply, so it must not hold up a runtime worker. Full
/// batches of ordinary commands stay below this.
pub const LARGE_BYTES: usize = 5 << 18;

/// Bytes of the count, and of each body's place.
const COUNT: usize = 4;
const PLACE: usize = 8;
/// In the count of a trimmed entry.
const TRIMMED: u32 = 1 << 31;

/// As a trimmed entry has it.
type Ordinal = [u8; 4];

/// See the module. Cloning shares the bytes.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BatchBytes(pub Bytes);

/// The content of an entry cannot be what a leader has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadContent {
    /// It ends too early.
    #[error("the entry's content ends before its batch")]
    Truncated,
    /// There are not so many bodies in it.
    #[error("the entry has no body {ordinal}")]
    NoBody {
        /// The one that was asked for.
        ordinal: u32,
    },
    /// The body has died, and the entry was trimmed since.
    #[error("the entry's body {ordinal} is not kept any more")]
    Dropped {
        /// The one that was asked for.
        ordinal: u32,
    },
    /// A body was damaged.
    #[error("the checksum of the entry's body {ordinal} is wrong")]
    Damaged {
        /// The body's ordinal.
        ordinal: u32,
    },
}

impl BatchBytes {
    /// Puts a batch and the bodies of its commands together, in their order.
    #[must_use]
    pub fn new(batch: &Batch, bodies: &[(Body, Bytes)]) -> Self {
        let batch = batch.encode();
        let lengths = bodies.iter().map(|(_, bytes)| bytes.len() + PLACE);
        let mut out = BytesMut::with_capacity(COUNT + lengths.sum::<usize>() + batch.len());
        // A batch's bodies are bounded far below what 32 bits count.
        out.put_u32_le(u32::try_from(bodies.len()).unwrap_or(u32::MAX));
        let mut end = 0;
        for (body, bytes) in bodies {
            end += bytes.len();
            out.put_u32_le(u32::try_from(end).unwrap_or(u32::MAX));
            out.put_u32_le(body.checksum);
        }
        for (_, bytes) in bodies {
            out.put_slice(bytes);
        }
        out.put_slice(&batch);
        Self(out.freeze())
    }

    /// The encoded batch.
    ///
    /// # Errors
    /// If there is none.
    pub fn batch(&self) -> Result<&[u8], BadContent> {
        let (count, None) = self.count()? else {
            return Err(BadContent::Truncated);
        };
        let bodies = match count.checked_sub(1) {
            Some(last) => self.place(last)?.0,
            None => 0,
        };
        self.0
            .get(head(count) + bodies..)
            .ok_or(BadContent::Truncated)
    }

    /// One of its bodies, which shares the entry's memory.
    ///
    /// # Errors
    /// If it is not there, or damaged.
    pub fn body(&self, ordinal: u32) -> Result<Bytes, BadContent> {
        let (at, checksum) = self.locate(ordinal)?;
        let body = self.0.slice(at);
        if crc32fast::hash(&body) == checksum {
            Ok(body)
        } else {
            Err(BadContent::Damaged { ordinal })
        }
    }

    /// As [`Self::body`], borrowed; none if it is not there, or damaged.
    #[must_use]
    pub fn body_slice(&self, ordinal: u32) -> Option<&[u8]> {
        let (at, checksum) = self.locate(ordinal).ok()?;
        self.0.get(at).filter(|it| crc32fast::hash(it) == checksum)
    }

    /// How many bodies a content has that begins with these bytes.
    #[must_use]
    pub fn body_count(begin: &[u8]) -> Option<usize> {
        Some((u32::from_le_bytes(*begin.first_chunk()?) & !TRIMMED) as usize)
    }

    /// One body of a content on disk, of which `read` gives any range. None if it is not there, or anything about it
    /// is wrong: the entry's own checksum then has to tell why.
    pub fn read_body(
        mut read: impl FnMut(Range<usize>) -> Option<Vec<u8>>,
        body: &BodyRef,
    ) -> Option<Vec<u8>> {
        let mut number = |at: usize| Some(u32::from_le_bytes(*read(at..at + 4)?.first_chunk()?));
        let word = number(0)?;
        let count = (word & !TRIMMED) as usize;
        let (nth, bodies) = if word & TRIMMED == 0 {
            (body.ordinal as usize, head(count))
        } else {
            let ordinal = |nth: usize| number(head(count) + nth * size_of::<Ordinal>());
            let nth = find_ordinal(ordinal, count, body.ordinal)?;
            (nth, head(count) + count * size_of::<Ordinal>())
        };
        let place = read(head(nth)..head(nth + 1)).filter(|_| nth < count)?;
        let (end, checksum) = place.split_first_chunk()?;
        let end = u32::from_le_bytes(*end) as usize;
        let begin = end.checked_sub(body.length as usize)?;
        let bytes = read(bodies + begin..bodies + end)?;
        (crc32fast::hash(&bytes).to_le_bytes() == checksum).then_some(bytes)
    }

    /// True if it was trimmed without this body.
    #[must_use]
    pub fn has_dropped(&self, ordinal: u32) -> bool {
        self.locate(ordinal) == Err(BadContent::Dropped { ordinal })
    }

    /// With only these bodies, as far as it still has them, and without its batch. They keep their checksums, so
    /// damage stays visible.
    ///
    /// # Errors
    /// If it never had one of them.
    pub fn trimmed(&self, ordinals: impl Iterator<Item = u32>) -> Result<Self, BadContent> {
        let mut kept = BTreeMap::new();
        for ordinal in ordinals {
            match self.locate(ordinal) {
                Err(BadContent::Dropped { .. }) => {}
                located => drop(kept.insert(ordinal, located?)),
            }
        }
        let mut out = BytesMut::new();
        // Neither can exceed what this entry has.
        out.put_u32_le(u32::try_from(kept.len()).unwrap_or(u32::MAX) | TRIMMED);
        let mut end = 0;
        for (at, checksum) in kept.values() {
            end += at.len();
            out.put_u32_le(u32::try_from(end).unwrap_or(u32::MAX));
            out.put_u32_le(*checksum);
        }
        for ordinal in kept.keys() {
            out.put_u32_le(*ordinal);
        }
        for (at, _) in kept.into_values() {
            out.put_slice(&self.0.slice(at));
        }
        Ok(Self(out.freeze()))
    }

    /// Where a body is, and its checksum.
    fn locate(&self, ordinal: u32) -> Result<(Range<usize>, u32), BadContent> {
        let (count, ordinals) = self.count()?;
        let nth = match ordinals {
            Some(ordinals) => ordinals
                .binary_search_by_key(&ordinal, |bytes| u32::from_le_bytes(*bytes))
                .map_err(|_| BadContent::Dropped { ordinal })?,
            None if (ordinal as usize) < count => ordinal as usize,
            None => return Err(BadContent::NoBody { ordinal }),
        };
        let begin = match nth.checked_sub(1) {
            Some(before) => self.place(before)?.0,
            None => 0,
        };
        let (end, checksum) = self.place(nth)?;
        let bodies = head(count) + ordinals.map_or(0, size_of_val);
        if begin > end || bodies + end > self.0.len() {
            return Err(BadContent::Truncated);
        }
        Ok((bodies + begin..bodies + end, checksum))
    }

    /// How many bodies there are, and their ordinals if it is trimmed.
    fn count(&self) -> Result<(usize, Option<&[Ordinal]>), BadContent> {
        let word = u32::from_le_bytes(*self.0.first_chunk().ok_or(BadContent::Truncated)?);
        let count = (word & !TRIMMED) as usize;
        let rest = self.0.get(head(count)..).ok_or(BadContent::Truncated)?;
        if word & TRIMMED == 0 {
            return Ok((count, None));
        }
        let (ordinals, _) = rest.as_chunks();
        let ordinals = ordinals.get(..count).ok_or(BadContent::Truncated)?;
        Ok((count, Some(ordinals)))
    }

    /// The end of a body, and its checksum.
    fn place(&self, nth: usize) -> Result<(usize, u32), BadContent> {
        let place = self.0.get(head(nth)..).and_then(<[u8]>::first_chunk);
        let [a, b, c, d, rest @ ..]: [u8; PLACE] = *place.ok_or(BadContent::Truncated)?;
        let end = u32::from_le_bytes([a, b, c, d]) as usize;
        Ok((end, u32::from_le_bytes(rest)))
    }
}

/// The position of an ordinal among `count` ascending ones. The ordinals have no checksum of their own, so one that is
/// not between its neighbours is not trusted: damage may have made it equal to another.
fn find_ordinal(
    mut ordinal: impl FnMut(usize) -> Option<u32>,
    count: usize,
    wanted: u32,
) -> Option<usize> {
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = low.midpoint(high);
        match ordinal(middle)?.cmp(&wanted) {
            Ordering::Less => low = middle + 1,
            Ordering::Greater => high = middle,
            Ordering::Equal => {
                let follows = middle == 0 || ordinal(middle - 1)? < wanted;
                let precedes = middle + 1 == count || ordinal(middle + 1)? > wanted;
                return (follows && precedes).then_some(middle);
            }
        }
    }
    None
}

/// Where bodies begin if there are so many.
const fn head(count: usize) -> usize {
    COUNT + count * PLACE
}

impl fmt::Debug for BatchBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

impl fmt::Display for BatchBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{Command, ShardTime, Timestamp};

    use super::*;

    fn batch() -> Batch {
        Batch {
            at: ShardTime(7),
            wall: Timestamp(8),
            commands: vec![Command::Expire],
        }
    }

    fn body(bytes: &'static [u8]) -> (Body, Bytes) {
        let body = Body {
            length: u32::try_from(bytes.len()).unwrap(),
            checksum: crc32fast::hash(bytes),
        };
        (body, Bytes::from_static(bytes))
    }

    #[test]
    fn batch_and_bodies_are_read_apart() {
        for bodies in [
            vec![],
            vec![body(b"")],
            vec![body(b"one"), body(b""), body(b"three")],
        ] {
            let content = BatchBytes::new(&batch(), &bodies);
            assert_eq!(Batch::decode(content.batch().unwrap()), Ok(batch()));
            for (ordinal, (_, bytes)) in (0..).zip(&bodies) {
                assert_eq!(content.body(ordinal).as_ref(), Ok(bytes));
            }
            let ordinal = u32::try_from(bodies.len()).unwrap();
            assert_eq!(content.body(ordinal), Err(BadContent::NoBody { ordinal }));
        }
    }

    #[test]
    fn a_trimmed_entry_keeps_its_ordinals_and_its_layout() {
        let bodies = [body(b"zero"), body(b"one"), body(b""), body(b"three")];
        let whole = BatchBytes::new(&batch(), &bodies);
        let trimmed = whole.trimmed([3, 2, 0, 3].into_iter()).unwrap();
        let dropped = |ordinal| Err(BadContent::Dropped { ordinal });
        assert_eq!(
            [0, 1, 2, 3].map(|ordinal| trimmed.body(ordinal)),
            [whole.body(0), dropped(1), whole.body(2), whole.body(3)]
        );
        assert!(trimmed.has_dropped(1) && !trimmed.has_dropped(2) && !whole.has_dropped(9));
        assert_eq!(trimmed.batch(), Err(BadContent::Truncated));

        let again = trimmed.trimmed([1, 3].into_iter()).unwrap();
        let checksum = crc32fast::hash(b"three").to_le_bytes();
        let expected: [&[u8]; 4] = [
            &[1, 0, 0, 0x80, 5, 0, 0, 0],
            &checksum,
            &[3, 0, 0, 0],
            b"three",
        ];
        assert_eq!(again.0, expected.concat());
        for at in 0..again.0.len() {
            assert!(BatchBytes(again.0.slice(..at)).body(3).is_err());
        }
        let never = whole.trimmed([4].into_iter());
        assert_eq!(never, Err(BadContent::NoBody { ordinal: 4 }));
    }

    #[test]
    fn a_body_that_is_read_alone_is_the_right_one_or_none_whichever_bit_flips() {
        let bodies = [b"aaaa", b"bbbb", b"cccc", b"dddd", b"eeee"].map(|bytes| body(bytes));
        let whole = BatchBytes::new(&batch(), &bodies);
        let trimmed = whole.trimmed([0, 1, 3, 4].into_iter()).unwrap();
        let read = |content: &[u8], ordinal| {
            let body = BodyRef {
                ordinal,
                length: 4,
                ..BodyRef::default()
            };
            BatchBytes::read_body(|range| content.get(range).map(<[u8]>::to_vec), &body)
        };
        assert_eq!((read(&trimmed.0, 2), read(&whole.0, 5)), (None, None));
        for (content, ordinal) in [&whole, &trimmed]
            .into_iter()
            .flat_map(|content| [0, 1, 3, 4].map(|ordinal| (content, ordinal)))
        {
            let right = bodies[ordinal as usize].1.to_vec();
            assert_eq!(read(&content.0, ordinal).as_ref(), Some(&right));
            for bit in 0..content.0.len() * 8 {
                let mut damaged = content.0.to_vec();
                damaged[bit / 8] ^= 1 << (bit % 8);
                let found = read(&damaged, ordinal);
                assert!(found.is_none_or(|found| found == right), "bit {bit}");
            }
        }
    }

    #[test]
    fn damage_is_found_and_nothing_panics() {
        let content = BatchBytes::new(&batch(), &[body(b"one"), body(b"two")]).0;
        let damaged = |at: usize| {
            let mut bytes = content.to_vec();
            bytes[at] ^= 1;
            BatchBytes(bytes.into())
        };
        let first = head(2);
        assert_eq!(
            damaged(first).body(0),
            Err(BadContent::Damaged { ordinal: 0 })
        );
        assert!(damaged(first).body(1).is_ok());
        for at in 0..content.len() {
            let _ = (
                damaged(at).batch(),
                damaged(at).body(0),
                damaged(at).body(1),
            );
            let cut = BatchBytes(content.slice(..at));
            let _ = (cut.batch(), cut.body(0), cut.body(1));
        }
    }
}
