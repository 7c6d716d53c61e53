//! Answering questions, and saying which values are alive.
//!
//! Invariant: a page has at most [`MAX_PAGE`] rows, whatever was asked for; keys of a removed namespace are
//! not seen.

use std::ops::Bound;

use super::{
    CacheAnswer, CacheQuery, CacheRefusal, Definition, Known, Memory,
    query::{KeyView, NamespaceView},
    row::{Row, Stored},
};
use crate::{
    cache::{
        collection::Size,
        content::Answers,
        id::{CacheKey, Kind, NamespaceId},
        view::{Found, Value},
    },
    types::{
        body::BodyRef,
        id::{LogIndex, ShardTime},
        page::MAX_PAGE,
    },
};

impl Memory {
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
            CacheQuery::List { after, limit } => {
                let known = self.namespaces.range_from(Bound::Excluded(after));
                let known = known.take(page(*limit));
                let views = known.map(|(namespace, known)| self.view_namespace(*namespace, known));
                CacheAnswer::Namespaces(views.collect())
            }
            CacheQuery::Get { key } => CacheAnswer::Key(self.get(key)),
            CacheQuery::Scan {
                namespace,
                prefix,
                after,
                limit,
            } => {
                let keys = self.scan(*namespace, prefix, after.as_ref());
                let keys = keys.filter(|(_, row)| row.value.is_some());
                let keys = keys.map(|(key, row)| (key.clone(), row.view()));
                let keys = keys.filter(|(_, view)| view.expires.is_none_or(|at| now < at));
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

    /// What a key holds.
    #[must_use]
    pub fn get(&self, key: &CacheKey) -> KeyView {
        let is_there = self.namespaces.contains_key(&key.namespace());
        let row = self.rows.get(key).filter(|_| is_there);
        row.map_or_else(
            || KeyView {
                version: self.floor,
                body: None,
                collection: None,
                kind: Kind::Bytes,
                expires: None,
                answers: Answers::default(),
            },
            Row::view,
        )
    }

    /// What a program finds in a key.
    #[must_use]
    pub fn found(&self, key: &CacheKey) -> Found {
        self.rows.get(key).map(Row::found).unwrap_or_default()
    }

    /// The same for the keys with a prefix, ascending. Those that were deleted lately or are being loaded are among them.
    pub fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        prefix: &'a [u8],
        after: Option<&CacheKey>,
    ) -> impl Iterator<Item = (CacheKey, Found)> + use<'a> {
        let rows = self.scan(namespace, prefix, after);
        rows.map(|(key, row)| (key.clone(), row.found()))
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

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        prefix: &'a [u8],
        after: Option<&CacheKey>,
    ) -> impl Iterator<Item = (&'a CacheKey, &'a Row)> + use<'a> {
        let first = CacheKey::from_prefix(namespace, prefix);
        let from = match after {
            Some(after) if *after >= first => Bound::Excluded(after),
            Some(_) | None => Bound::Included(&first),
        };
        let is_there = self.namespaces.contains_key(&namespace);
        self.rows.range_from(from).take_while(move |(key, _)| {
            is_there && key.namespace() == namespace && key.name().starts_with(prefix)
        })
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
        let bodies = self.rows.iter().filter_map(|(_, row)| row.body());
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

    /// The first entry of which a value is alive: what all entries before it brought is dead.
    #[must_use]
    pub fn oldest_body(&self) -> Option<LogIndex> {
        self.index.bodies.keys().next().copied()
    }
}

impl Row {
    fn found(&self) -> Found {
        Found {
            version: self.version,
            value: self.value.as_ref().map(|value| match value {
                Stored::Bytes(body) | Stored::LegacyHash(body) => Value::Stored(*body, self.kind()),
                Stored::Collection(collection, _) => Value::Collection(collection.clone()),
            }),
            expires: self.expires,
            is_loading: self.is_loading(),
        }
    }

    fn view(&self) -> KeyView {
        KeyView {
            version: self.version,
            body: self.body(),
            collection: self.collection().map(|it| Size {
                len: it.len() as u64,
                bytes: it.bytes(),
            }),
            kind: self.kind(),
            expires: self.expires,
            answers: self.answers(),
        }
    }
}

fn page(limit: u32) -> usize {
    limit.min(MAX_PAGE) as usize
}
