//! The encodings of edits, for the log and backups, and of whole collections, for snapshots.
//!
//! Invariants: a tag keeps its meaning for ever; a decoded collection is one that edits could have built.

mod stream;

use std::{fmt, iter, sync::Arc};

use super::{
    Collection, Edit, Form, Lookup, MAX_SMALL, Size, Trees, leaf::Record, name_tag, score_tag,
    tag_score, tree::Tree,
};
use crate::{
    cache::id::{Kind, MAX_VALUE_BYTES},
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, put, put_count},
};

/// Encoded edits, which are applied without an allocation for each.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Edits(pub(in crate::cache) Vec<u8>);

impl Edits {
    /// Appends one. Its names and values have at most [`MAX_VALUE_BYTES`].
    pub fn push(&mut self, edit: Edit<'_>) {
        edit.encode_into(&mut self.0);
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = Edit<'_>> {
        let mut parser = Parser(&self.0);
        iter::from_fn(move || parser.edit().ok())
    }

    /// The length of their encoding.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for Edits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of edits", self.bytes())
    }
}

/// Encodes as a slice does, but in one piece.
struct Blob<'a>(&'a [u8]);

impl Encode for Blob<'_> {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_count(out, self.0.len());
        out.extend_from_slice(self.0);
    }
}

fn take_blob<'a>(input: &'a mut Reader<'_>) -> Result<&'a [u8], DecodeError> {
    let len = input.count()?;
    check_bounds("element's length", len as u64, 0, MAX_VALUE_BYTES as u64)?;
    input.take(len)
}

impl Encode for Edit<'_> {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Put { name, value } => put(out, 1, &[&Blob(name), &Blob(value)]),
            Self::Add { name } => put(out, 2, &[&Blob(name)]),
            // Round scores end in zero bytes, which a varint drops once they are swapped.
            Self::Score { name, score } => {
                put(out, 3, &[&Blob(name), &score.to_bits().swap_bytes()]);
            }
            Self::Remove { name } => put(out, 4, &[&Blob(name)]),
            Self::Insert { rank, name } => put(out, 5, &[rank, &Blob(name)]),
            Self::Replace { rank, name } => put(out, 6, &[rank, &Blob(name)]),
            Self::RemoveRange { start, end } => put(out, 7, &[start, end]),
            Self::RemoveEqual { name, count } => put(out, 8, &[&Blob(name), count]),
            Self::Expire { name, at } => put(out, 40, &[&Blob(name), at]),
            Self::RemoveExpired { count } => put(out, 41, &[count]),
            Self::Stream(edit) => edit.encode_into(out),
        }
    }
}

/// Unlike a [`Reader`], it lends bytes for as long as its input lives.
struct Parser<'a>(&'a [u8]);

impl<'a> Parser<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let missing = count.saturating_sub(self.0.len());
        let taken = self.0.split_off(..count);
        taken.ok_or(DecodeError::Truncated { missing })
    }

    fn number<T: Decode>(&mut self) -> Result<T, DecodeError> {
        let mut input = Reader::new(self.0);
        let number = T::decode_from(&mut input)?;
        self.take(self.0.len() - input.remaining())?;
        Ok(number)
    }

    fn blob(&mut self) -> Result<&'a [u8], DecodeError> {
        let len: usize = self.number()?;
        check_bounds("element's length", len as u64, 0, MAX_VALUE_BYTES as u64)?;
        self.take(len)
    }

    fn edit(&mut self) -> Result<Edit<'a>, DecodeError> {
        Ok(match self.number()? {
            1 => Edit::Put {
                name: self.blob()?,
                value: self.blob()?,
            },
            2 => Edit::Add { name: self.blob()? },
            3 => Edit::Score {
                name: self.blob()?,
                score: f64::from_bits(self.number::<u64>()?.swap_bytes()),
            },
            4 => Edit::Remove { name: self.blob()? },
            5 => Edit::Insert {
                rank: self.number()?,
                name: self.blob()?,
            },
            6 => Edit::Replace {
                rank: self.number()?,
                name: self.blob()?,
            },
            7 => Edit::RemoveRange {
                start: self.number()?,
                end: self.number()?,
            },
            8 => Edit::RemoveEqual {
                name: self.blob()?,
                count: self.number()?,
            },
            40 => Edit::Expire {
                name: self.blob()?,
                at: self.number()?,
            },
            41 => Edit::RemoveExpired {
                count: self.number()?,
            },
            tag => Edit::Stream(self.stream_edit(tag)?),
        })
    }
}

impl Encode for Edits {
    fn encode_into(&self, out: &mut dyn Sink) {
        Blob(&self.0).encode_into(out);
    }
}

impl Decode for Edits {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let len = input.count()?;
        let bytes = input.take(len)?;
        let mut parser = Parser(bytes);
        while !parser.0.is_empty() {
            parser.edit()?;
        }
        Ok(Self(bytes.to_vec()))
    }
}

fields!(Size { len, bytes });

/// The bits of the byte after a collection's kind.
const IS_LINEAR: u8 = 1;
/// The TTLs of its fields follow its elements.
const HAS_TTLS: u8 = 2;

impl Encode for Collection {
    fn encode_into(&self, out: &mut dyn Sink) {
        let kind = self.kind();
        kind.encode_into(out);
        let lookup = if self.0.is_linear() { IS_LINEAR } else { 0 };
        out.push(lookup | self.ttls().map_or(0, |_| HAS_TTLS));
        put_count(out, self.len());
        for record in self.0.iter() {
            Blob(record.name).encode_into(out);
            match kind {
                Kind::Hash | Kind::Stream => Blob(record.value).encode_into(out),
                Kind::SortedSet => out.extend_from_slice(&record.tag.to_le_bytes()),
                Kind::Bytes | Kind::Set | Kind::List => {}
            }
        }
        if let Some(ttls) = self.ttls() {
            ttls.encode_into(out);
        }
    }
}

const fn require(holds: bool, what: &'static str) -> Result<(), DecodeError> {
    match holds {
        true => Ok(()),
        false => Err(DecodeError::Inconsistent { what }),
    }
}

impl Decode for Collection {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (kind, flags) = (Kind::decode_from(input)?, input.byte()?);
        let has_ttls = kind == Kind::Hash && flags & HAS_TTLS != 0;
        let mut collection = Self::take(input, kind, flags - u8::from(has_ttls) * HAS_TTLS)?;
        if has_ttls {
            let (kind, flags) = (Kind::decode_from(input)?, input.byte()?);
            let ttls = Self::take(input, kind, flags)?;
            let are_own = ttls.iter().all(|it| collection.get(it.name).is_some());
            require(kind == Kind::SortedSet && are_own, "the TTLs of fields")?;
            collection.0.trees_mut().ttls = Some(ttls.compact());
        }
        Ok(collection)
    }
}

impl Collection {
    /// Reads the elements.
    fn take(input: &mut Reader<'_>, kind: Kind, flags: u8) -> Result<Self, DecodeError> {
        require(flags <= IS_LINEAR, "a collection's form")?;
        let (is_linear, len) = (flags == IS_LINEAR, input.count()?);
        let is_possible = match kind {
            Kind::Bytes => false,
            Kind::List | Kind::Stream => is_linear,
            Kind::Hash | Kind::Set | Kind::SortedSet => !is_linear || len <= MAX_SMALL,
        };
        require(is_possible && len > 0, "a collection's kind and length")?;
        let mut trees = Trees {
            kind,
            elements: take_elements(input, kind, len)?,
            lookup: Lookup::Linear,
            ttls: None,
        };
        match (kind, is_linear) {
            (_, true) => {}
            (Kind::SortedSet, false) => trees.build_lookup(),
            (_, false) => trees.lookup = Lookup::Sorted,
        }
        require(trees.is_valid(), "elements that repeat or are out of order")?;
        Ok(Self(Form::Trees(Arc::new(trees))))
    }
}

fn take_elements(input: &mut Reader<'_>, kind: Kind, len: usize) -> Result<Tree, DecodeError> {
    let (mut elements, mut name) = (Tree::default(), Vec::new());
    for _ in 0..len {
        take_blob(input)?.clone_into(&mut name);
        let name = name.as_slice();
        let (tag, value): (u64, &[u8]) = match kind {
            Kind::Hash => (name_tag(name), take_blob(input)?),
            Kind::Set => (name_tag(name), &[]),
            Kind::SortedSet => {
                let tag = u64::from_le_bytes(input.array()?);
                let score = tag_score(tag);
                require(!score.is_nan() && score_tag(score) == tag, "a score")?;
                (tag, &[])
            }
            Kind::Bytes | Kind::List => (0, &[]),
            Kind::Stream => (0, take_blob(input)?),
        };
        elements.push(Record { tag, name, value });
    }
    Ok(elements)
}

impl Trees {
    pub(super) fn is_valid(&self) -> bool {
        let ascends = |tree: &Tree| {
            let keys = tree.iter().map(|record| (record.tag, record.name));
            keys.is_sorted_by(|one, next| one < next)
        };
        let has_distinct_names = match &self.lookup {
            Lookup::Linear if self.kind == Kind::List => return true,
            Lookup::Linear if self.kind == Kind::Stream => ascends(&self.elements),
            Lookup::Linear => {
                let mut names: Vec<_> = self.elements.iter().map(|it| it.name).collect();
                names.sort_unstable();
                names.is_sorted_by(|one, next| one < next)
            }
            Lookup::Sorted => ascends(&self.elements),
            Lookup::Index(index) => ascends(index),
        };
        has_distinct_names && (self.kind != Kind::SortedSet || ascends(&self.elements))
    }
}
