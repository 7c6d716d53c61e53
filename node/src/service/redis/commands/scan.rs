//! The arguments and cursors of `SCAN`, and the scans of collections.
//!
//! Invariant: the same position has the same cursor, so saving it twice does no harm.

use std::sync::Arc;

use bytes::Bytes;
use lockstep_model::cache::id::{Kind, NamespaceId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    elements::{self, ReplyBuilder},
    sets, split, word,
};
use crate::service::redis::{
    glob::Glob,
    lru::Lru,
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

/// All cursors of a node: some ten thousand.
const MAX_CURSOR_BYTES: usize = 4 << 20;
/// What a cursor costs beside its key.
const CURSOR_BYTES: usize = 128;
/// Lua's `tostring` keeps 14 digits of a cursor.
const CURSOR_BITS: u32 = 46;

type Positions = Lru<(NamespaceId, u64), Arc<[u8]>>;

/// The key after which each `SCAN` continues.
pub(crate) struct Cursors(Mutex<Positions>);

impl Default for Cursors {
    fn default() -> Self {
        Self(Mutex::new(Lru::new(MAX_CURSOR_BYTES)))
    }
}

impl Cursors {
    pub(crate) fn save(&self, namespace: NamespaceId, after: &[u8]) -> u64 {
        let cursor = cursor_of(after);
        let weight = after.len() + CURSOR_BYTES;
        self.0
            .lock()
            .insert((namespace, cursor), after.into(), weight);
        cursor
    }

    pub(crate) fn find(&self, namespace: NamespaceId, cursor: u64) -> Option<Arc<[u8]>> {
        self.0.lock().get((namespace, cursor))
    }
}

/// Never 0, which starts and ends a scan.
pub(crate) fn cursor_of(after: &[u8]) -> u64 {
    (xxh3_64(after) >> (u64::BITS - CURSOR_BITS)).max(1)
}

/// What `TYPE` calls a kind.
pub(super) const fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Bytes => "string",
        Kind::Hash => "hash",
        Kind::Set => "set",
        Kind::SortedSet => "zset",
        Kind::List => "list",
        Kind::Stream => "stream",
    }
}

pub(crate) fn cursor(text: &[u8]) -> Result<u64, Error> {
    let cursor = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    cursor.ok_or(Error::fixed("ERR invalid cursor"))
}

/// What follows the cursor.
pub(crate) struct Options<'a> {
    pub(crate) pattern: Glob<'a>,
    pub(crate) count: usize,
    type_name: Option<String>,
    omits_values: bool,
}

impl<'a> Options<'a> {
    pub(crate) fn parse(args: &'a [Bytes]) -> Result<Self, Error> {
        Self::parse_with(args, None, |error| error)
    }

    /// As [`Self::parse`], in a program, which a pattern beyond the limit aborts. `scanned` is none for a scan of keys.
    pub(super) fn parse_in(
        store: &mut Store<'_>,
        args: &'a [Bytes],
        scanned: Option<Kind>,
    ) -> Result<Self, Error> {
        Self::parse_with(args, scanned, |error| store.abort(error))
    }

    fn parse_with(
        mut args: &'a [Bytes],
        scanned: Option<Kind>,
        mut on_limit: impl FnMut(Error) -> Error,
    ) -> Result<Self, Error> {
        let mut options = Self {
            pattern: Glob::ALL,
            count: 10,
            type_name: None,
            omits_values: false,
        };
        while let Some(name) = args.split_off_first() {
            let name = word(name);
            if name == "novalues" {
                if scanned != Some(Kind::Hash) {
                    return Err(Error::new("NOVALUES option can only be used in HSCAN"));
                }
                options.omits_values = true;
                continue;
            }
            let value = args.split_off_first().ok_or(Error::SYNTAX)?;
            match name.as_str() {
                "match" => options.pattern = Glob::new(value).map_err(&mut on_limit)?,
                "count" => {
                    let count = usize::try_from(number::argument(value)?).ok();
                    options.count = count.filter(|&count| count > 0).ok_or(Error::SYNTAX)?;
                }
                "type" if scanned.is_none() => options.type_name = Some(word(value)),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }

    pub(crate) fn selects(&self, key: &[u8], kind: Kind) -> bool {
        self.selects_kind(kind) && self.pattern.matches(key)
    }

    pub(crate) fn selects_kind(&self, kind: Kind) -> bool {
        let wanted = self.type_name.as_deref();
        wanted.is_none_or(|wanted| wanted == type_name(kind))
    }
}

pub(crate) fn reply(next: u64, found: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::bulk(next.to_string()), Reply::Array(found)])
}

/// `HSCAN`, `SSCAN` and `ZSCAN`.
pub(super) fn collection(store: &mut Store<'_>, args: &[Bytes], kind: Kind) -> Outcome {
    let ([key, position], options) = split(args)?;
    let (position, collection) = (cursor(position)?, store.collection(key, kind)?);
    // Redis does not look at the options for a key that does not exist.
    if collection.is_empty() {
        return Ok(reply(0, Vec::new()));
    }
    let options = Options::parse_in(store, options, Some(kind))?;
    let (next, mut page) = collection.scan(position, options.count);
    if kind == Kind::Set {
        sets::order_integers(&mut page);
    }
    let mut found = ReplyBuilder::default();
    for element in page {
        store.visit_bytes(options.pattern.cost(element.name))?;
        if !options.pattern.matches(element.name) {
            continue;
        }
        found.push(store, elements::name(element))?;
        if kind == Kind::Hash && !options.omits_values {
            found.push(store, Reply::copy(element.value))?;
        } else if kind == Kind::SortedSet {
            found.push(store, Reply::bulk(number::shortest(element.score)))?;
        }
    }
    Ok(reply(next, found.items))
}
