//! `SORT` and `SORT_RO`.
//!
//! Invariant: the keys that `BY` and `GET` name are read in the same transaction. Text sorts by its bytes, as in Redis
//! with the C locale.

use std::ops::Range;

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{Collection, Element},
    id::Kind,
    store::transact::MAX_KEYS,
};

use super::{
    Action::{Read, Write},
    Keys, Row, elements,
    pops::End,
    sets, split, word,
};
use crate::service::redis::{
    number,
    reply::{Error, MAX_REPLY_BYTES, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("sort", -2, Keys::Sort, Write(|store, args| sort(store, args, true))),
    ("sort_ro", -2, Keys::First, Read(|store, args| sort(store, args, false))),
];

/// Most bytes that `BY` copies out of other keys to sort them as text.
const MAX_WEIGHT_BYTES: usize = MAX_REPLY_BYTES;
/// What an element takes while it is sorted, about.
const SORTED_BYTES: usize = 160;
/// What a key takes that a pattern names, until its transaction ends: in the view, and in its reservation.
const KEY_BYTES: usize = 1 << 10;

#[derive(Default)]
struct Options<'a> {
    by: Option<&'a Bytes>,
    /// Set by a `BY` without a star.
    keeps_order: bool,
    is_descending: bool,
    is_alpha: bool,
    offset: usize,
    limit: Option<usize>,
    gets: Vec<&'a [u8]>,
    destination: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(args: &'a [Bytes], may_store: bool) -> Result<Self, Error> {
        let (mut options, mut args) = (Self::default(), args.iter());
        while let Some(option) = args.next() {
            let mut value = || args.next().ok_or(Error::SYNTAX);
            match word(option).as_str() {
                "asc" => options.is_descending = false,
                "desc" => options.is_descending = true,
                "alpha" => options.is_alpha = true,
                "limit" => {
                    let (offset, limit) = (value()?, value()?);
                    options.offset = usize::try_from(number::argument(offset)?).unwrap_or(0);
                    options.limit = usize::try_from(number::argument(limit)?).ok();
                }
                "store" if may_store => options.destination = Some(value()?),
                "by" => {
                    let pattern = value()?;
                    options.keeps_order |= !pattern.contains(&b'*');
                    options.by = Some(pattern);
                }
                "get" => options.gets.push(value()?),
                _ => return Err(Error::SYNTAX),
            }
        }
        if options.gets.is_empty() {
            options.gets.push(b"#");
        }
        Ok(options)
    }

    fn page(&self, len: usize) -> Range<usize> {
        let start = self.offset.min(len);
        start..start + self.limit.unwrap_or(len).min(len - start)
    }

    /// The memory that it takes for a collection of this length, beside values and the reply.
    fn scratch_bytes(&self, len: usize) -> usize {
        let page = self.page(len).len();
        let patterns = self.gets.iter().filter(|it| it.contains(&b'*')).count();
        let sorted = if self.keeps_order { 0 } else { len };
        let weights = if self.by.is_some() { sorted } else { 0 };
        let keys = page.saturating_mul(patterns).saturating_add(weights);
        let elements = (sorted * SORTED_BYTES).max(page * size_of::<Element<'_>>());
        elements + keys.min(MAX_KEYS) * KEY_BYTES
    }

    fn unsorted<'c>(
        &self,
        store: &mut Store<'_>,
        source: &'c Collection,
    ) -> Result<Vec<Element<'c>>, Error> {
        let (len, mut page) = (source.len(), self.page(source.len()));
        store.visit(page.len())?;
        if self.is_descending {
            page = len - page.end..len - page.start;
        }
        Ok(elements::directed(source.range(page), self.is_descending).collect())
    }

    fn sorted<'c>(
        &self,
        store: &mut Store<'_>,
        source: &'c Collection,
    ) -> Result<Vec<Element<'c>>, Error> {
        store.visit(source.len())?;
        let mut members: Vec<_> = source.iter().collect();
        if source.kind() == Kind::Set {
            sets::order_integers(&mut members);
        }
        let (mut weighted, mut bytes) = (Vec::with_capacity(members.len()), 0);
        for mut element in members {
            let mut text = match self.by {
                Some(pattern) => look_up(store, pattern, element.name)?,
                None => None,
            };
            element.score = 0.0;
            if !self.is_alpha {
                let found = text.take();
                let digits = match self.by.is_some() {
                    true => found.as_deref().unwrap_or(b"0"),
                    false => element.name,
                };
                let invalid = Error::fixed("ERR One or more scores can't be converted into double");
                // Adding zero makes both zeros equal.
                element.score += number::double(digits).ok_or(invalid)?;
            }
            bytes += text.as_ref().map_or(0, Bytes::len);
            if bytes > MAX_WEIGHT_BYTES {
                return Err(store.abort(Error::new(format_args!(
                    "SORT may compare {MAX_WEIGHT_BYTES} bytes of other keys: sort by shorter values"
                ))));
            }
            weighted.push((element, text));
        }
        weighted.sort_by(|(a, a_text), (b, b_text)| {
            let order = if self.is_alpha && self.by.is_some() {
                a_text.cmp(b_text)
            } else {
                a.score.total_cmp(&b.score).then_with(|| a.name.cmp(b.name))
            };
            if self.is_descending {
                order.reverse()
            } else {
                order
            }
        });
        let page = weighted.drain(self.page(source.len()));
        Ok(page.map(|(element, _)| element).collect())
    }
}

/// The key after `STORE`.
pub(super) fn destination(args: &[Bytes]) -> Option<&Bytes> {
    Options::parse(args.get(1..)?, true).ok()?.destination
}

/// The value that `#`, `key*` or `key*->field` stands for.
fn look_up(store: &mut Store<'_>, pattern: &[u8], name: &[u8]) -> Result<Option<Bytes>, Error> {
    store.visit_bytes(pattern.len() + name.len())?;
    if pattern == b"#" {
        return Ok(Some(Bytes::copy_from_slice(name)));
    }
    let mut parts = pattern.splitn(2, |byte| *byte == b'*');
    let Some((prefix, suffix)) = parts.next().zip(parts.next()) else {
        return Ok(None);
    };
    let arrow = suffix.windows(3).position(|it| it.starts_with(b"->"));
    let (suffix, field) = suffix.split_at(arrow.unwrap_or(suffix.len()));
    let key = [prefix, name, suffix].concat();
    let value = match field.strip_prefix(b"->") {
        Some(field) => {
            let hash = store.collection(&key, Kind::Hash).ok();
            hash.and_then(|hash| Some(Bytes::copy_from_slice(hash.get(field)?.value)))
        }
        None => store
            .string(&key)
            .unwrap_or_default()
            .map(Bytes::from_owner),
    };
    // The run is discarded anyway, and each further key would take memory.
    if store.view().is_some_and(|view| view.lacks_values()) {
        return Err(store.abort(Error::new("a value is not loaded: try again")));
    }
    store.visit_bytes(value.as_ref().map_or(0, Bytes::len))?;
    Ok(value)
}

fn sort(store: &mut Store<'_>, args: &[Bytes], may_store: bool) -> Outcome {
    let ([key], options) = split(args)?;
    let mut options = Options::parse(options, may_store)?;
    let source = match store.kind(key).unwrap_or(Kind::List) {
        Kind::Bytes | Kind::Hash | Kind::Stream => return Err(Error::WRONG_TYPE),
        kind @ (Kind::List | Kind::Set | Kind::SortedSet) => store.collection(key, kind)?,
    };
    // A set has no order to keep. Redis sorts it as text in scripts and for `STORE`, and promises nothing otherwise.
    if options.keeps_order && source.kind() == Kind::Set {
        (options.keeps_order, options.is_alpha, options.by) = (false, true, None);
    }
    let room = store.room.reserve(options.scratch_bytes(source.len()));
    room.map_err(|error| store.abort(error))?;
    let page = if options.keeps_order {
        options.unsorted(store, &source)?
    } else {
        options.sorted(store, &source)?
    };
    let mut reply = elements::ReplyBuilder::default();
    for element in page {
        for pattern in &options.gets {
            let value = look_up(store, pattern, element.name)?;
            reply.push(store, value.map_or(Reply::Nil, Reply::Bulk))?;
        }
    }
    let Some(destination) = options.destination else {
        return Ok(Reply::Array(reply.items));
    };
    let edits = reply.items.iter().map(|item| {
        End::Back.push(if let Reply::Bulk(value) = item {
            &value[..]
        } else {
            &[]
        })
    });
    store
        .replace(destination, Kind::List, edits)
        .map(Reply::count)
}
