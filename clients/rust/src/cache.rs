//! The coherent cache: keys of a namespace.
//!
//! Invariant: every read sees the latest value that was acknowledged to anybody, and a write takes effect
//! once, however often it is sent.

mod activity;
mod collection;
mod entry;
mod import;
mod load;
mod namespaces;
mod near;
mod stream;
mod transaction;
mod typed;
mod watch;
mod write;

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_proto::cache::v1::{
    self as wire, InspectRequest, ScanRequest, cache_service_client::CacheServiceClient,
    operation::Operation as Work, operation_result::Result as Answer,
};
use tokio::task::coop::consume_budget;

pub use self::{
    activity::CacheActivity,
    collection::{CollectionInfo, CollectionKind, CollectionPage, CollectionSummary, Element},
    entry::{CacheEntry, CacheKeyInfo, CacheLine, CacheRow, LineState, Written},
    import::{ImportedKey, ImportedValue},
    load::LoadError,
    namespaces::{
        Eviction, Namespace, NamespaceDescription, NamespaceInfo, NamespaceOptions,
        NamespaceSettings, Namespaces, Redis, RedisStatus, WritePolicy,
    },
    near::NearCacheStats,
    stream::{StreamEntry, StreamItem, StreamPage},
    transaction::{OperationResult, Transacted, Transaction},
    typed::{TypedCache, TypedEntry, TypedReadError},
    watch::{CacheEvent, CacheWatch},
    write::{Delete, Increment, Put},
};
use self::{load::Loads, near::Near, write::operation};
pub use crate::error::cache::CacheError;
use crate::{
    cache_pipe::{Reads, Routes, odd_answer},
    client::Client,
    error::RequestError,
    locks::view::Page,
};

/// The keys of one namespace; created by [`Client::cache`]. Cheap to clone.
///
/// A key is 1 to 1,024 bytes, a value at most what its namespace allows: 1 MiB by default. What all callers
/// of a client ask for at the same time travels together.
#[derive(Clone, Debug)]
pub struct Cache {
    client: Client,
    namespace: Arc<str>,
    near: Option<Arc<Near>>,
    loads: Arc<Loads>,
}

impl Client {
    /// The keys of a namespace, which has to exist: [`Client::namespaces`] creates it.
    pub fn cache(&self, namespace: impl Into<Arc<str>>) -> Cache {
        Cache {
            client: self.clone(),
            namespace: namespace.into(),
            near: None,
            loads: Arc::default(),
        }
    }
}

impl Cache {
    /// Keeps up to `capacity` bytes of what is read in this process, and answers from there without the network.
    /// Reads still see the latest value: a writer waits until the copy is dropped, for 420 ms at most.
    ///
    /// Clones share the near cache, so make it once. Where the namespace refuses near caches, all reads go to a node.
    /// Must be called within a tokio runtime.
    #[must_use]
    pub fn with_near_cache(mut self, capacity: usize) -> Self {
        let near = Near::start(self.client.clone(), Arc::clone(&self.namespace), capacity);
        self.near = Some(Arc::new(near));
        self
    }

    /// What the near cache did, and has; all zero without one.
    #[must_use]
    pub fn near_cache_stats(&self) -> NearCacheStats {
        self.near.as_deref().map(Near::stats).unwrap_or_default()
    }

    /// The value of a key, with its version; `None` if it has none.
    ///
    /// # Errors
    /// If the key is too long, there is no such namespace, or no node answers. A collection is refused with
    /// [`crate::Reason::WrongType`]: see [`Self::elements`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<CacheEntry>, CacheError> {
        if let Some(hit) = self.hit(key.as_ref()) {
            // A loop of hits must not starve the task that renews the lease.
            consume_budget().await;
            return Ok(hit);
        }
        let get = get(key.as_ref())?;
        let found = entry(self.execute(get).await?)?;
        self.missed(key.as_ref(), found.as_ref());
        Ok(found)
    }

    /// The values of several keys, in their order. Each is read by itself.
    ///
    /// # Errors
    /// As [`Self::get`]; the first error.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<CacheEntry>>, CacheError> {
        let keys = keys.into_iter().map(|key| get(key.as_ref()));
        let gets: Vec<_> = keys.collect::<Result<_, _>>()?;
        let (mut found, mut places, mut misses) = (Vec::new(), Vec::new(), Vec::new());
        found.resize(gets.len(), None);
        for (place, get) in found.iter_mut().zip(gets) {
            if let Some(hit) = self.hit(&get.key) {
                *place = hit;
            } else {
                places.push((place, get.key.clone()));
                misses.push(get);
            }
        }
        consume_budget().await;
        let answers = self.execute_all(misses).await?;
        for ((place, key), answer) in places.into_iter().zip(answers) {
            *place = entry(answer)?;
            self.missed(&key, place.as_ref());
        }
        Ok(found)
    }

    /// What a key holds, if the near cache knows.
    fn hit(&self, key: &[u8]) -> Option<Option<CacheEntry>> {
        self.near.as_ref()?.hit(key)
    }

    fn missed(&self, key: &[u8], found: Option<&CacheEntry>) {
        if let Some(near) = &self.near {
            near.missed(key, found);
        }
    }

    /// Gives a key a value. Awaiting it resolves once the write is acknowledged:
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(cache: lockstep_client::Cache) -> Result<(), lockstep_client::CacheError> {
    /// cache.put("alice", "blue").ttl(Duration::from_secs(60)).await?;
    /// let taken = cache.put("seat/7", "alice").if_absent().await?.is_written();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the key or the value is too large, there is no such namespace, or no node answers. With
    /// [`CacheError::UnknownOutcome`] the value may be written.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Put {
        Put::new(self, key.as_ref(), value.into())
    }

    /// Gives several keys their values. Each is written by itself, and a key that is named twice gets its last value.
    ///
    /// # Errors
    /// As [`Self::put`]; the first error. The other keys may be written then.
    pub async fn put_many<K: AsRef<[u8]>, V: Into<Bytes>>(
        &self,
        entries: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), CacheError> {
        let puts = entries.into_iter();
        let puts = puts.map(|(key, value)| self.put(key, value).into_operation());
        let mut puts: Vec<_> = puts.collect::<Result<_, _>>()?;
        // Writes in different messages may overtake each other.
        let mut seen = HashSet::with_capacity(puts.len());
        puts.reverse();
        puts.retain(|put| seen.insert(put.key.clone()));
        puts.reverse();
        self.execute_all(puts).await?;
        Ok(())
    }

    /// Deletes a key.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Delete {
        Delete::new(self, key.as_ref())
    }

    /// Adds to a key whose value is a number in decimal digits, and resolves to the sum. A key without a
    /// value counts as 0; `by` may be negative.
    ///
    /// # Errors
    /// As [`Self::put`]; and if the value is no number ([`crate::Reason::NotANumber`]).
    pub fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Increment {
        Increment::new(self, key.as_ref(), by)
    }

    /// Changes how long a key lives from now on: up to a year, or for ever with `None`.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn touch(
        &self,
        key: impl AsRef<[u8]>,
        ttl: impl Into<Option<Duration>>,
    ) -> Result<Written, CacheError> {
        let touch = write::touch(ttl.into())?;
        let touch = operation(Bytes::copy_from_slice(key.as_ref()), touch)?;
        let answer = self.execute(touch).await?;
        if let Answer::Touch(touched) = answer {
            Ok(Written::new(touched.touched, touched.version))
        } else {
            Err(odd_answer(&answer))
        }
    }

    /// A page of the keys that begin with a prefix, in the order of their bytes: at most `page_size` (1 to
    /// 1,000) from `page_token`, which is empty for the first page. Each is read by itself. A collection has an
    /// empty value: [`Self::scan_with_collections`] tells it from an empty string.
    ///
    /// # Errors
    /// If there is no such namespace, the page token is not valid, or the cluster does not answer.
    pub async fn scan(
        &self,
        prefix: impl AsRef<[u8]>,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<CacheRow>, RequestError> {
        self.page(prefix.as_ref(), page_size, page_token, false)
            .await
    }

    /// As [`Self::scan`], without the values.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub async fn keys(
        &self,
        prefix: impl AsRef<[u8]>,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<CacheRow>, RequestError> {
        self.page(prefix.as_ref(), page_size, page_token, true)
            .await
    }

    /// Who has a key: the state of its line on every node.
    ///
    /// # Errors
    /// If there is no such namespace, or the cluster does not answer.
    pub async fn inspect(&self, key: impl AsRef<[u8]>) -> Result<CacheKeyInfo, RequestError> {
        let request = InspectRequest {
            namespace: self.namespace.to_string(),
            key: Bytes::copy_from_slice(key.as_ref()),
        };
        let found = self.client.query(CacheServiceClient::inspect, request);
        Ok(found.await?.into())
    }

    async fn page(
        &self,
        prefix: &[u8],
        page_size: u32,
        page_token: &str,
        keys_only: bool,
    ) -> Result<Page<CacheRow>, RequestError> {
        let page = self.scan_with_summaries(prefix, page_size, page_token, keys_only);
        let page = page.await?;
        Ok(Page {
            items: page.items.into_iter().map(|(row, _)| row).collect(),
            next_page_token: page.next_page_token,
        })
    }

    /// As [`Self::scan`] or [`Self::keys`], with the kind and length of each key that holds a collection other than a
    /// stream.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub async fn scan_with_collections(
        &self,
        prefix: impl AsRef<[u8]>,
        page_size: u32,
        page_token: &str,
        keys_only: bool,
    ) -> Result<Page<(CacheRow, Option<CollectionInfo>)>, RequestError> {
        let page = self.scan_with_summaries(prefix, page_size, page_token, keys_only);
        let page = page.await?;
        let rows = page.items.into_iter();
        Ok(Page {
            items: rows
                .map(|(row, summary)| (row, summary.and_then(|it| it.info)))
                .collect(),
            next_page_token: page.next_page_token,
        })
    }

    /// As [`Self::scan_with_collections`], for streams too.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub async fn scan_with_summaries(
        &self,
        prefix: impl AsRef<[u8]>,
        page_size: u32,
        page_token: &str,
        keys_only: bool,
    ) -> Result<Page<(CacheRow, Option<CollectionSummary>)>, RequestError> {
        let request = ScanRequest {
            namespace: self.namespace.to_string(),
            prefix: Bytes::copy_from_slice(prefix.as_ref()),
            page_size,
            page_token: page_token.to_owned(),
            keys_only,
        };
        let found = self.client.query(CacheServiceClient::scan, request);
        let found = found.await?;
        let rows = found.entries.into_iter().map(|row| {
            let collection = CollectionSummary::of(&row);
            (CacheRow::new(row, !keys_only), collection)
        });
        Ok(Page {
            items: rows.collect(),
            next_page_token: Some(found.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    fn routes(&self, first: &wire::Operation) -> Routes<'_> {
        let reads = match self.near {
            Some(_) => Reads::OwnNode,
            None => Reads::Anywhere,
        };
        self.client
            .cache_pipes()
            .routes(&self.namespace, first, reads)
    }

    #[tracing::instrument(name = "cache", skip_all, fields(otel.kind = "client", db.namespace = &*self.namespace))]
    async fn execute(&self, operation: wire::Operation) -> Result<Answer, CacheError> {
        let asked = self.routes(&operation).submit(operation).await?;
        asked.answered().await
    }

    /// All answers, in order, or the first error.
    #[tracing::instrument(name = "cache", skip_all, fields(otel.kind = "client", db.namespace = &*self.namespace))]
    async fn execute_all(
        &self,
        operations: Vec<wire::Operation>,
    ) -> Result<Vec<Answer>, CacheError> {
        let Some(first) = operations.first() else {
            return Ok(Vec::new());
        };
        let mut routes = self.routes(first);
        let mut asked = Vec::with_capacity(operations.len());
        for operation in operations {
            asked.push(routes.submit(operation).await?);
        }
        let mut answers = Vec::with_capacity(asked.len());
        for asked in asked {
            answers.push(asked.answered().await?);
        }
        Ok(answers)
    }
}

fn get(key: &[u8]) -> Result<wire::Operation, CacheError> {
    operation(Bytes::copy_from_slice(key), Work::Get(wire::Get {}))
}

fn entry(answer: Answer) -> Result<Option<CacheEntry>, CacheError> {
    if let Answer::Get(got) = answer {
        Ok(got.value.map(|value| CacheEntry {
            value,
            version: entry::from_wire(got.version),
        }))
    } else {
        Err(odd_answer(&answer))
    }
}
