//! A hash, set, sorted set, list or stream: a few packed bytes, or trees. Its clones share either.
//!
//! Invariant: elements, order and size follow from the edits alone, so a view and all replicas agree on them.

mod codec;
mod edit;
mod field_ttls;
pub(super) mod flat_hash;
mod form;
mod leaf;
mod packed;
pub mod stream;
mod tree;

use std::{
    fmt,
    hash::{Hash, Hasher},
    ops::{Bound, Range},
    sync::Arc,
};

pub use codec::Edits;
pub use edit::Edit;
use xxhash_rust::xxh3::xxh3_64;

use self::{form::Form, leaf::Record, packed::Packed, tree::Tree};
use super::id::Kind;
use crate::collections::allocation::{ARC_BYTES, average_block, shared};

/// Most elements that are searched linearly. Redis keeps as many fields in order of insertion, and programs rely on it.
/// Part of the stored format.
const MAX_SMALL: usize = 512;
/// What a collection counts towards limits without its elements.
const FIXED_BYTES: usize = 192;
/// What a record counts towards limits beside its bytes.
const RECORD_BYTES: usize = 24;
/// Most bytes in a page of a scan, unless it has only one element.
const PAGE_BYTES: usize = 4 << 20;

/// See the module. Cloning takes constant time.
#[derive(Clone)]
pub struct Collection(Form);

#[derive(Clone)]
struct Trees {
    kind: Kind,
    /// In the order of their ranks. The tag is a sorted set's score, nothing in a list or a stream, and else the name's hash.
    elements: Tree,
    lookup: Lookup,
    /// See [`field_ttls`].
    ttls: Option<Collection>,
}

/// How a name is found.
#[derive(Clone)]
enum Lookup {
    /// In a list, in a stream, which keeps its own order, and in whatever never had more than [`MAX_SMALL`] elements.
    Linear,
    /// The elements are sorted by hash.
    Sorted,
    /// A sorted set's members by hash, each with its score's tag as the value.
    Index(Box<Tree>),
}

/// One element of a collection. Those of a stream are its records: read it with [`Collection::stream`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Element<'a> {
    /// The field, the member, or a list's item.
    pub name: &'a [u8],
    /// Empty except in a hash or a stream.
    pub value: &'a [u8],
    /// Zero except in a sorted set.
    pub score: f64,
}

/// How large a collection is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// See [`Collection::counted_len`].
    pub len: u64,
    /// See [`Collection::counted_bytes`].
    pub bytes: u64,
}

impl Collection {
    /// An empty one. One of [`Kind::Bytes`] takes no edit.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        Self(Form::Packed(Packed::empty(kind)))
    }

    /// What it is.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.0.kind()
    }

    /// How many elements it has.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The length that clients are told: of a stream, its entries.
    #[must_use]
    pub fn counted_len(&self) -> usize {
        match self.kind() == Kind::Stream {
            true => self.stream().length(),
            false => self.len(),
        }
    }

    /// True if it has no element. No key holds such a one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// What it counts towards its namespace's limit. A hash counts the same in both of its forms, and with TTLs, so
    /// that a full namespace can still be given some.
    #[must_use]
    pub fn counted_bytes(&self) -> u64 {
        match self.kind() == Kind::Hash {
            true => flat_hash::length(self) as u64,
            false => self.bytes(),
        }
    }

    /// Its size for limits, which is roughly the memory that it takes as a tree. A small one counts the same.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let trees = if self.kind() == Kind::SortedSet { 2 } else { 1 };
        let own = FIXED_BYTES + trees * (self.0.bytes() + self.len() * RECORD_BYTES);
        own as u64 + self.ttls().map_or(0, Self::bytes)
    }

    /// About how many bytes of memory it takes, after [`Self::compact`].
    pub(super) fn memory(&self) -> u64 {
        match self.packed_len() {
            Some(len) => average_block((ARC_BYTES + len) as u64),
            None => self.memory_as_trees(),
        }
    }

    fn memory_as_trees(&self) -> u64 {
        let (len, bytes) = (self.len(), self.0.bytes());
        let index = self.0.index();
        shared(size_of::<Trees>())
            + tree::memory(len, bytes)
            + index.map_or(0, |it| tree::memory(len, it.bytes()))
            + self.ttls().map_or(0, Self::memory)
    }

    /// The element with this name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        let Some(index) = self.0.index() else {
            return self.at(self.rank(name)?);
        };
        let record = index.get(index.search(name_tag(name), name).ok()?)?;
        Some(self.element(from_index(record)))
    }

    /// How many elements precede the one with this name.
    #[must_use]
    pub fn rank(&self, name: &[u8]) -> Option<usize> {
        self.place(name).ok()
    }

    /// The element at a rank.
    #[must_use]
    pub fn at(&self, rank: usize) -> Option<Element<'_>> {
        self.0.get(rank).map(|it| self.element(it))
    }

    /// The elements at those ranks that exist.
    pub fn range(
        &self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = Element<'_>> + ExactSizeIterator {
        self.0.range(ranks).map(|it| self.element(it))
    }

    /// All elements.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Element<'_>> + ExactSizeIterator {
        self.range(0..self.len())
    }

    /// The ranks of a sorted set's members between two scores.
    #[must_use]
    pub fn ranks_by_score(&self, min: Bound<f64>, max: Bound<f64>) -> Range<usize> {
        self.ranks(min, max, |score, or_equal| {
            self.0.seek(Some(score_tag(score)), &|_| or_equal)
        })
    }

    /// The ranks of a sorted set's members between two names. Unspecified unless the scores order them by name too.
    #[must_use]
    pub fn ranks_by_name(&self, min: Bound<&[u8]>, max: Bound<&[u8]>) -> Range<usize> {
        self.ranks(min, max, |name, or_equal| {
            let is_before = |other: &[u8]| other < name || (or_equal && other == name);
            self.0.seek(None, &is_before)
        })
    }

    /// About `count` elements from a cursor on, and the next cursor. A scan starts and ends with 0, and returns every
    /// element that is there throughout. A small collection comes whole.
    #[must_use]
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, Vec<Element<'_>>) {
        let Form::Trees(trees) = &self.0 else {
            return (0, self.iter().collect());
        };
        let (tree, is_index) = match &trees.lookup {
            Lookup::Linear if self.bytes() <= PAGE_BYTES as u64 => {
                return (0, self.iter().collect());
            }
            Lookup::Linear => {
                let tagged = self.iter().map(|it| (name_tag(it.name), it));
                let mut rest: Vec<_> = tagged.filter(|(tag, _)| *tag >= cursor).collect();
                rest.sort_by_key(|(tag, _)| *tag);
                return page(rest.into_iter(), count);
            }
            Lookup::Sorted => (&trees.elements, false),
            Lookup::Index(index) => (&**index, true),
        };
        let rest = tree.range(tree.seek(Some(cursor), &|_| false)..tree.len());
        let element = |record| self.element(if is_index { from_index(record) } else { record });
        page(rest.map(|record| (record.tag, element(record))), count)
    }

    /// A copy that shares no memory.
    pub(super) fn deep_clone(&self) -> Self {
        Self(match &self.0 {
            Form::Packed(packed) => Form::Packed(packed.deep_clone()),
            Form::Trees(trees) => Form::Trees(Arc::new(Trees {
                kind: trees.kind,
                elements: trees.elements.deep_clone(),
                lookup: match &trees.lookup {
                    Lookup::Index(index) => Lookup::Index(Box::new(index.deep_clone())),
                    plain @ (Lookup::Linear | Lookup::Sorted) => plain.clone(),
                },
                ttls: trees.ttls.as_ref().map(Self::deep_clone),
            })),
        })
    }

    /// The rank of a name, or where a hash or a set puts it.
    fn place(&self, name: &[u8]) -> Result<usize, usize> {
        let trees = match &self.0 {
            Form::Packed(packed) => {
                let sections = packed.sections();
                return sections.position(name).ok_or(sections.len());
            }
            Form::Trees(trees) => trees,
        };
        let elements = &trees.elements;
        let found = match (&trees.lookup, trees.kind) {
            (Lookup::Sorted, _) => return elements.search(name_tag(name), name),
            (Lookup::Index(_), _) => self
                .get(name)
                .and_then(|member| elements.search(score_tag(member.score), name).ok()),
            (Lookup::Linear, Kind::Hash | Kind::Set) => {
                let wanted = name_tag(name);
                elements.position(&|tag, other| tag == wanted && other == name)
            }
            // Members often share their length and their beginning, but seldom their last byte.
            (Lookup::Linear, _) => {
                elements.position(&|_, other| other.last() == name.last() && other == name)
            }
        };
        found.ok_or(elements.len())
    }

    /// `below` counts the elements that are less than a bound, or also those equal to it.
    fn ranks<T>(
        &self,
        min: Bound<T>,
        max: Bound<T>,
        below: impl Fn(T, bool) -> usize,
    ) -> Range<usize> {
        let start = match min {
            Bound::Included(min) => below(min, false),
            Bound::Excluded(min) => below(min, true),
            Bound::Unbounded => 0,
        };
        let end = match max {
            Bound::Included(max) => below(max, true),
            Bound::Excluded(max) => below(max, false),
            Bound::Unbounded => self.len(),
        };
        start..end.max(start)
    }

    fn element<'a>(&self, Record { tag, name, value }: Record<'a>) -> Element<'a> {
        let is_scored = self.kind() == Kind::SortedSet;
        let score = if is_scored { tag_score(tag) } else { 0.0 };
        Element { name, value, score }
    }
}

/// The first of these elements, which are ordered by their hashes, and the hash of the next.
fn page<'a>(
    rest: impl Iterator<Item = (u64, Element<'a>)>,
    count: usize,
) -> (u64, Vec<Element<'a>>) {
    let (mut page, mut bytes, mut last) = (Vec::new(), 0, None);
    for (tag, element) in rest {
        bytes += element.name.len() + element.value.len() + RECORD_BYTES;
        // No cursor points between two names with the same hash.
        if (page.len() >= count || bytes > PAGE_BYTES) && last.is_some_and(|last| last != tag) {
            return (tag, page);
        }
        last = Some(tag);
        page.push(element);
    }
    (0, page)
}

/// 46 bits, because Lua's `tostring` keeps 14 digits of a cursor. Part of the stored format.
fn name_tag(name: &[u8]) -> u64 {
    xxh3_64(name) >> 18
}

const SIGN: u64 = 1 << 63;

/// A number that sorts as the score does. Both zeros have the same.
const fn score_tag(score: f64) -> u64 {
    let bits = score.to_bits();
    if bits > SIGN { !bits } else { bits | SIGN }
}

const fn tag_score(tag: u64) -> f64 {
    f64::from_bits(if tag < SIGN { !tag } else { tag ^ SIGN })
}

/// The element's record that one of a [`Lookup::Index`] stands for.
fn from_index(record: Record<'_>) -> Record<'_> {
    Record {
        tag: u64::from_le_bytes(record.value.try_into().unwrap_or_default()),
        name: record.name,
        value: &[],
    }
}

impl PartialEq for Collection {
    fn eq(&self, other: &Self) -> bool {
        self.kind() == other.kind() && self.iter().eq(other.iter()) && self.ttls() == other.ttls()
    }
}

impl Eq for Collection {}

impl Hash for Collection {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.kind().hash(state);
        for Element { name, value, score } in self.iter() {
            (name, value, score.to_bits()).hash(state);
        }
        self.ttls().hash(state);
    }
}

impl fmt::Debug for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {}", self.kind(), self.len())
    }
}
