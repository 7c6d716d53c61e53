//! Answering questions, and saying which values are alive.
//!
//! Invariant: a page has at most [`MAX_PAGE`] rows, whatever was asked for; keys of a removed namespace are
//! not seen.

use std::ops::Bound;

use super::{
    CacheAnswer, CacheQuery, CacheRefusal, CacheStore, Definition, Known, RowRef,
    query::{KeyCount, KeyView, NamespaceView},
};
use crate::{
    cache::{
        collection::Size,
        content::Answers,
        id::{CacheKey, CacheValue, Kind, NamespaceId, Version},
        patches::Patches,
        view::{Found, Value},
    },
    types::{
        body::BodyRef,
        id::{LogIndex, ShardTime},
        page::MAX_PAGE,
    },
};

/// Largest value that [`CacheStore::found`] copies unasked: 32 MiB for the keys of the largest transaction.
const MAX_PRELOADED_BYTES: usize = 128;

impl CacheStore {
    /// Answers a question from the present state.
    #[must_use]
    pub fn query(&self, query: &CacheQuery) -> CacheAnswer {
        self.query_at(query, ShardTime(0))
    }

    /// As [`Self::query`]; a scan leaves out the values that have expired by `now`.
    #[must_use]
    pub fn query_at(&self, query: &CacheQuery, now: ShardTime) -> CacheAnswer {
        match query {
            CacheQuery::Describe { namespace } => {
                let known = self.namespaces.get(namespace);
                CacheAnswer::Namespace(known.map(|known| self.view_namespace(*namespace, known)))
            }
            CacheQuery::Count { namespace } | CacheQuery::Scan { namespace, .. }
                if self.is_flushing(*namespace) =>
            {
                CacheAnswer::Flushing
            }
            CacheQuery::Count { namespace } => CacheAnswer::Count(self.count(*namespace, now)),
            CacheQuery::List { after, limit } => {
                let known = self.namespaces.range_from(Bound::Excluded(after));
                let known = known.take(page(*limit));
                let views = known.map(|(namespace, known)| self.view_namespace(*namespace, known));
                CacheAnswer::Namespaces(views.collect())
            }
            CacheQuery::Get { key } => CacheAnswer::Key(self.get(key)),
            CacheQuery::GetPatched { key } => {
                CacheAnswer::Patched(self.get(key), self.patches(key))
            }
            CacheQuery::Scan {
                namespace,
                prefix,
                after,
                limit,
            } => {
                let rows = self.scan_after(*namespace, prefix, after.as_ref());
                let rows =
                    rows.filter(|row| row.has_value() && row.expires.is_none_or(|at| now < at));
                let keys = rows.map(|row| (row.key(*namespace), row.view()));
                CacheAnswer::Keys {
                    now,
                    keys: keys.take(page(*limit)).collect(),
                }
            }
            CacheQuery::Changes {
                namespace,
                prefix,
                after,
            } => CacheAnswer::Changes {
                now,
                changes: self.changes(*namespace, prefix, *after),
            },
            CacheQuery::Agents => CacheAnswer::Agents(self.agents.iter().copied().collect()),
        }
    }

    fn count(&self, namespace: NamespaceId, now: ShardTime) -> KeyCount {
        let usage = self.index.usage.get(&namespace);
        let Some(usage) = usage.filter(|_| self.namespaces.contains_key(&namespace)) else {
            return KeyCount::default();
        };
        let (expiring, ends) = self.index.ttls.get(&namespace).copied().unwrap_or_default();
        let mean_end = u64::try_from(ends / u128::from(expiring.max(1))).unwrap_or(u64::MAX);
        KeyCount {
            keys: usage.keys,
            expiring,
            mean_ttl: ShardTime(mean_end).since(now),
        }
    }

    /// A key's row; none if it has none, or its namespace is not here.
    #[must_use]
    pub fn row(&self, namespace: NamespaceId, name: &[u8]) -> Option<RowRef<'_>> {
        self.namespaces.get(&namespace)?;
        self.rows.find(namespace, name)
    }

    /// As [`Self::row`] for each, and faster.
    pub fn rows_of(
        &self,
        namespace: NamespaceId,
        names: &[&[u8]],
    ) -> impl Iterator<Item = Option<RowRef<'_>>> {
        let is_there = self.namespaces.contains_key(&namespace);
        let rows = self
            .rows
            .find_all(names.iter().map(move |name| (namespace, *name)));
        rows.map(move |row| row.filter(|_| is_there))
    }

    /// What a key holds.
    #[must_use]
    pub fn get(&self, key: &CacheKey) -> KeyView {
        let view = self.row(key.namespace(), key.name()).map_or_else(
            || KeyView {
                version: self.floor,
                body: None,
                patched_length: None,
                collection: None,
                kind: Kind::Bytes,
                expires: None,
                answers: Answers::default(),
            },
            |row| row.view(),
        );
        let answers = self.with_archived(key, view.answers);
        KeyView { answers, ..view }
    }

    /// The version of a key's row, and what its writers were told.
    #[must_use]
    pub fn answers(&self, key: &CacheKey) -> (Version, Answers) {
        let row = self.rows.get(key).map(|row| (row.version, row.answers()));
        let (version, answers) = row.unwrap_or_default();
        (version, self.with_archived(key, answers))
    }

    /// The parts of a key's string that differ from its body, if any do.
    #[must_use]
    pub fn patches(&self, key: &CacheKey) -> Option<Patches> {
        self.row(key.namespace(), key.name())?.patches()
    }

    /// What a program finds in a key. A short value is loaded if it is inline.
    #[must_use]
    pub fn found(&self, key: &CacheKey) -> Found {
        preloaded(self.rows.get(key))
    }

    /// As [`Self::found`] for each, and faster.
    pub fn found_all(&self, keys: &[CacheKey]) -> impl Iterator<Item = Found> {
        let keys = keys.iter().map(|key| (key.namespace(), key.name()));
        self.rows.find_all(keys).map(preloaded)
    }

    /// The keys with a prefix, ascending and not loaded. Those that were deleted lately or are being loaded are among them.
    pub fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        prefix: &'a [u8],
        after: Option<&CacheKey>,
    ) -> impl Iterator<Item = (CacheKey, Found)> + use<'a> {
        let rows = self.scan_after(namespace, prefix, after);
        rows.map(move |mut row| {
            row.inline = None;
            (row.key(namespace), row.found())
        })
    }

    /// The definition of a namespace.
    ///
    /// # Errors
    /// If the shard was not told of it, or it is gone.
    pub fn definition(&self, namespace: NamespaceId) -> Result<&Definition, CacheRefusal> {
        self.check_namespace(namespace)?;
        let known = self.namespaces.get(&namespace);
        let definition = known.map(|known| &known.definition);
        definition.ok_or(CacheRefusal::NoNamespace { namespace })
    }

    /// The namespaces that the shard was told of, also those whose keys are in another shard.
    pub fn definitions(&self) -> impl Iterator<Item = (NamespaceId, &Definition)> {
        let all = self.namespaces.iter();
        all.map(|(namespace, known)| (*namespace, &known.definition))
    }

    /// The rows with a prefix after a name, ascending. Those without a value are among them.
    pub fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        prefix: &'a [u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let after = after.filter(|after| *after >= prefix);
        let from = after.map_or(Bound::Included(prefix), Bound::Excluded);
        let is_there = self.namespaces.contains_key(&namespace);
        let rows = self.rows.range(namespace, from);
        rows.take_while(move |row| is_there && row.name.starts_with(prefix))
    }

    /// As [`Self::scan`], after a key that may be of another namespace.
    fn scan_after<'a>(
        &'a self,
        namespace: NamespaceId,
        prefix: &'a [u8],
        after: Option<&CacheKey>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let is_past = after.is_some_and(|key| key.namespace() > namespace);
        let after = after.filter(|key| key.namespace() == namespace);
        let rows = self.scan(namespace, prefix, after.map(CacheKey::name));
        rows.take_while(move |_| !is_past)
    }

    fn view_namespace(&self, namespace: NamespaceId, known: &Known) -> NamespaceView {
        let usage = self.index.usage.get(&namespace);
        NamespaceView {
            namespace,
            revision: known.revision,
            definition: known.definition.clone(),
            usage: usage.copied().unwrap_or_default(),
            unsaved: self.unsaved_usage(namespace),
        }
    }

    /// The values that entries after `after` brought and that are alive: what a checkpoint copies. By key,
    /// not by their place.
    pub fn bodies_after(&self, after: LogIndex) -> impl Iterator<Item = BodyRef> + '_ {
        let bodies = self.rows.iter().filter_map(|(_, row)| row.body);
        bodies.filter(move |body| body.index > after)
    }

    /// Bytes of the values that are alive, with their keys.
    #[must_use]
    pub fn body_bytes(&self) -> u64 {
        self.index.usage.values().map(|usage| usage.bytes).sum()
    }

    /// How many keys have a value, or answers that are still remembered.
    pub(crate) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// The first entry of which a value is alive: what all entries before it brought is dead. Looks at every row.
    #[must_use]
    pub fn oldest_body(&self) -> Option<LogIndex> {
        self.rows
            .iter()
            .filter_map(|(_, row)| Some(row.body?.index))
            .min()
    }
}

fn preloaded(row: Option<RowRef<'_>>) -> Found {
    row.map_or_else(Found::default, |mut row| {
        row.inline = row.inline.filter(|it| it.len() <= MAX_PRELOADED_BYTES);
        row.found()
    })
}

impl RowRef<'_> {
    /// A copy of its inline value.
    #[must_use]
    pub fn value(&self) -> Option<CacheValue> {
        CacheValue::new(self.inline?).ok()
    }

    /// What its writers were told.
    #[must_use]
    pub fn answers(&self) -> Answers {
        let remembered = self.remembered();
        remembered.map_or_else(Answers::default, |it| it.into_owned().answers)
    }

    /// True if it has no value, and a client is loading one.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        !self.has_value()
            && self
                .remembered()
                .is_some_and(|it| it.answers.is_loading(self.version))
    }

    /// What a program finds in it. An inline value is loaded.
    #[must_use]
    pub fn found(&self) -> Found {
        Found {
            version: self.version,
            value: match (self.value(), self.body) {
                (Some(value), _) => Some(Value::Loaded(value)),
                (None, Some(body)) => {
                    let base = Value::Stored(body, self.kind);
                    Some(match self.patches() {
                        Some(patches) => Value::Patched(Box::new(base), patches),
                        None => base,
                    })
                }
                (None, None) => self.collection().map(Value::Collection),
            },
            expires: self.expires,
            is_loading: self.is_loading(),
        }
    }

    /// What a query is told of it.
    #[must_use]
    pub fn view(&self) -> KeyView {
        KeyView {
            version: self.version,
            body: self.body,
            patched_length: self.patched_length(),
            collection: self.collection().map(|it| Size {
                len: it.counted_len() as u64,
                bytes: it.counted_bytes(),
            }),
            kind: self.kind,
            expires: self.expires,
            answers: self.answers(),
        }
    }
}

fn page(limit: u32) -> usize {
    limit.min(MAX_PAGE) as usize
}
