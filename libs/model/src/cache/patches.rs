//! The parts of a large string that were overwritten since it was last logged whole.
//!
//! The string's *base* stays in the log, and its patches are in the replicated state. So a write of a few bytes logs only
//! those.
//!
//! Invariant: patches ascend, are not empty, do not overlap, and end within [`MAX_VALUE_BYTES`].

use std::ops::Range;

use super::{
    collection::{Collection, Edit, Element},
    id::{Kind, MAX_VALUE_BYTES},
};
use crate::codec::{Decode, DecodeError, Encode, Reader, Sink};

/// A list whose items are an offset of four bytes, and the bytes that belong there. Cloning takes constant time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Patches(pub(super) Collection);

/// A patch's offset and bytes.
fn parse(item: Element<'_>) -> (usize, &[u8]) {
    let (offset, bytes) = item.name.split_first_chunk().unwrap_or((&[0; 4], &[]));
    (u32::from_le_bytes(*offset) as usize, bytes)
}

fn end_of(item: Element<'_>) -> usize {
    let (offset, bytes) = parse(item);
    offset + bytes.len()
}

impl Default for Patches {
    fn default() -> Self {
        Self(Collection::new(Kind::List))
    }
}

impl Patches {
    /// About the memory that they take.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    /// The length of the string, given that of its base.
    #[must_use]
    pub fn length(&self, base: usize) -> usize {
        let last = self.0.len().checked_sub(1).and_then(|at| self.0.at(at));
        base.max(last.map_or(0, end_of))
    }

    /// The whole string. A gap behind the base holds zeros.
    #[must_use]
    pub fn apply(&self, base: &[u8]) -> Vec<u8> {
        self.read(base, 0..self.length(base.len()))
    }

    /// A range that lies within the string.
    pub(super) fn read(&self, base: &[u8], range: Range<usize>) -> Vec<u8> {
        let mut out = Vec::with_capacity(range.len());
        let kept = base.get(range.start..range.end.min(base.len()));
        out.extend_from_slice(kept.unwrap_or_default());
        out.resize(range.len(), 0);
        for (offset, bytes) in self.before(self.first_after(range.start), range.end) {
            let (start, end) = (
                offset.max(range.start),
                (offset + bytes.len()).min(range.end),
            );
            let to = out.get_mut(start - range.start..end - range.start);
            if let Some((to, from)) = to.zip(bytes.get(start - offset..end - offset)) {
                to.copy_from_slice(from);
            }
        }
        out
    }

    /// Overwrites a range, merging it with the patches that it overlaps. A write beyond the bounds has no effect.
    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset.saturating_add(bytes.len());
        if bytes.is_empty() || end > MAX_VALUE_BYTES {
            return;
        }
        let rank = self.first_after(offset);
        let overlapped: Vec<(usize, &[u8])> = self.before(rank, end).collect();
        let head = overlapped.first();
        let head = head.and_then(|(start, old)| old.get(..offset.checked_sub(*start)?));
        let tail = overlapped.last();
        let tail = tail.and_then(|(start, old)| old.get(end - start..));
        let (head, tail) = (head.unwrap_or_default(), tail.unwrap_or_default());
        let start = ((offset - head.len()) as u32).to_le_bytes();
        let (item, count) = (
            [start.as_slice(), head, bytes, tail].concat(),
            overlapped.len(),
        );
        if item.len() <= MAX_VALUE_BYTES {
            self.0.apply(Edit::Insert { rank, name: &item });
            self.0.apply(Edit::RemoveRange {
                start: rank + 1,
                end: rank + 1 + count,
            });
        }
    }

    /// The rank of the first patch that ends after an offset.
    fn first_after(&self, offset: usize) -> usize {
        let (mut low, mut high) = (0_usize, self.0.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.0.at(middle).map_or(0, end_of) <= offset {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    /// The patches from a rank on that begin before `end`.
    fn before(&self, rank: usize, end: usize) -> impl Iterator<Item = (usize, &[u8])> {
        let rest = self.0.range(rank..self.0.len()).map(parse);
        rest.take_while(move |(offset, _)| *offset < end)
    }
}

impl Encode for Patches {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for Patches {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let list = Collection::decode_from(input)?;
        let end = list.iter().map(parse).try_fold(0, |end, (offset, bytes)| {
            (offset >= end && !bytes.is_empty()).then_some(offset + bytes.len())
        });
        if list.kind() != Kind::List || end.is_none_or(|end| end > MAX_VALUE_BYTES) {
            let what = "the patches of a string";
            return Err(DecodeError::Inconsistent { what });
        }
        Ok(Self(list))
    }
}
