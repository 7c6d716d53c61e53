//! A namespace as a front end uses it: reads on this node, programs at the home.
//!
//! Invariants: a read of several keys shows them at one moment; no key is read or written without the caller's right.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use futures::future::try_join_all;
use lockstep_model::{
    Answer, CacheAnswer, CacheQuery, Query, ShardId,
    cache::{
        id::{CacheKey, Kind, MAX_KEY_BYTES},
        store::{MAX_INLINE_BYTES, query::KeyCount},
        view::{Entry, View},
    },
    codec::decode_versioned,
    page::MAX_PAGE,
    rule::What,
};
use tokio::time::Instant;

use super::{
    check::{self, check_supported, checked},
    submit::submit,
    task::Code,
};
use crate::{
    auth::{Access, Caller, Service, Verb},
    cluster::router::RouteError,
    error::fault::Fault,
    process::clock,
    service::{
        cache::{
            blocking,
            coherence::{
                agent::CallError,
                namespaces::Namespace,
                waiters::{Waiter, Wanted},
            },
            definitions,
            direct::{self, ScanPage},
            here, scan,
        },
        context::NodeContext,
        redis::{
            commands::scan::cursor_of,
            program::{Finished, Program, Step},
            reply::Protocol,
        },
    },
};

/// Most bytes of values that a watch of several keys brings to this node. Beyond that it asks their home for the versions.
const MAX_WATCH_BYTES: usize = 128 << 10;

/// The values of a read may have more bytes than its caller has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLarge {
    /// How many they have; none if this node cannot tell.
    pub bytes: Option<usize>,
}

/// A page of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// In the order of their bytes.
    pub keys: Vec<(Vec<u8>, Kind)>,
    /// After which key the next page begins; none at the end.
    pub next: Option<Vec<u8>>,
}

/// See the module. Cheap to clone.
#[derive(Clone)]
pub struct Database {
    context: Arc<NodeContext>,
    namespace: Arc<Namespace>,
    access: Arc<Access>,
    /// Its only shard, if it has `one_shard`.
    shard: Option<ShardId>,
    /// Saves the read that follows a declined one a second round trip.
    was_declined: Arc<AtomicBool>,
}

impl Database {
    /// The namespace of a name.
    ///
    /// # Errors
    /// If there is none, or it has no transactions.
    pub(crate) async fn open(
        context: &Arc<NodeContext>,
        caller: &Caller,
        name: &str,
    ) -> Result<Self, Fault> {
        let namespace = definitions::find(context, name).await?;
        check_supported(&namespace)?;
        let context = Arc::clone(context);
        let access = Arc::new(caller.access(Service::Cache, "Transact"));
        let shard = context
            .directory()
            .shard_of_namespace(namespace.record.namespace);
        Ok(Self {
            shard: namespace.record.definition.one_shard.then_some(shard),
            was_declined: Arc::default(),
            context,
            namespace,
            access,
        })
    }

    fn allows(&self, verb: Verb) -> bool {
        let name = self.namespace.record.name.as_str();
        self.access.allows(verb, &What::Name(name.as_bytes()))
    }

    /// Only a refusal is audited: the command was when it was admitted.
    fn require(&self, verb: Verb) -> Result<(), Fault> {
        match self.allows(verb) {
            true => Ok(()),
            false => self.access.may(verb, [self.namespace.record.name.as_str()]),
        }
    }

    /// False if it is to be opened again before its next use: it may have changed, or be gone.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.context.cache.namespaces.is_current(&self.namespace)
    }

    /// What a key holds, if this node knows that for sure. Its TTL may be short by a thousandth of the line's age.
    #[must_use]
    pub fn hit(&self, key: &[u8]) -> Option<Entry> {
        self.allows(Verb::Read).then(|| self.line(key))?
    }

    fn line(&self, key: &[u8]) -> Option<Entry> {
        let (agent, namespace) = (&self.context.cache.agent, self.namespace.record.namespace);
        let entry = agent.hit_entry(namespace, key)?;
        if self.namespace.evicts() {
            agent.note_use(namespace, key);
        }
        Some(entry)
    }

    /// Reads the first keys, in order, as far as this node can at once. Also returns the others, unless it has stopped
    /// behind a large value.
    #[must_use]
    pub fn read_local<'a>(&self, keys: &'a [&'a [u8]]) -> (Vec<Entry>, &'a [&'a [u8]]) {
        let mut entries = Vec::new();
        if !self.allows(Verb::Read) {
            return (entries, keys);
        }
        if let Some(all) = self.snapshot_local(keys) {
            return (all, &[]);
        }
        for entry in keys.iter().map_while(|key| self.line(key)) {
            let bytes = entry.value.as_ref().map_or(0, |it| it.as_bytes().len());
            entries.push(entry);
            if bytes > MAX_INLINE_BYTES {
                return (entries, &[]);
            }
        }
        let missed = keys.get(entries.len()..).unwrap_or_default();
        (entries, missed)
    }

    fn snapshot_local(&self, keys: &[&[u8]]) -> Option<Vec<Entry>> {
        let namespace = self.namespace.record.namespace;
        direct::snapshot_local(&self.context, self.shard?, namespace, keys)
    }

    /// Reads keys at one moment, at their home on another node. None if it takes [`Self::read`].
    pub async fn read_remote(&self, keys: &[&[u8]]) -> Option<Vec<Entry>> {
        let shard = self.shard.filter(|_| self.allows(Verb::Read))?;
        if self.was_declined.load(Relaxed) {
            return None;
        }
        let entries = direct::snapshot_remote(&self.context, shard, &self.namespace, keys).await;
        self.was_declined.store(entries.is_none(), Relaxed);
        entries
    }

    /// Runs steps that only read the keys that they name, if this node's replica can do that at once. Returns their replies.
    pub(crate) fn run_local(&self, steps: &[Step], protocol: Protocol) -> Option<Vec<u8>> {
        let shard = self.shard.filter(|_| self.allows(Verb::Read))?;
        let home = (shard, self.namespace.record.namespace);
        direct::commands_local(&self.context, home, steps, protocol)
    }

    /// The same, here or at their home, without waiting for any program. None if it takes [`Self::run`].
    pub(crate) async fn run_direct(&self, program: &Program) -> Option<Vec<u8>> {
        if let Some(replies) = self.run_local(&program.steps, program.protocol) {
            return Some(replies);
        }
        let shard = self.shard.filter(|_| self.allows(Verb::Read))?;
        let home = (shard, self.namespace.record.namespace);
        direct::commands_remote(&self.context, home, program).await
    }

    /// Reads keys, all at one moment. For several keys it brings at most `max_bytes` of large values to this node.
    ///
    /// # Errors
    /// If they are outside their bounds or in several shards, or their home does not answer.
    pub async fn read(
        &self,
        keys: &[&[u8]],
        max_bytes: usize,
    ) -> Result<Result<View, TooLarge>, Fault> {
        let keys = self.readable(keys)?;
        let entries = match self.hits(&keys) {
            Some(entries) => Ok(entries),
            None => Box::pin(self.fetch(&keys, max_bytes)).await?,
        };
        Ok(entries.map(|entries| self.view(keys, entries)))
    }

    /// As [`Self::read`], for a transaction that is to notice later writes. A key without a value gets a version from its
    /// home that is above those of all earlier deletions: the home may not remember which keys these were of. Values may
    /// be empty.
    ///
    /// # Errors
    /// The same.
    pub async fn watch(&self, keys: &[&[u8]]) -> Result<View, Fault> {
        let keys = self.readable(keys)?;
        let entries = match self.hits(&keys) {
            Some(entries) => Ok(entries),
            None => Box::pin(self.fetch(&keys, MAX_WATCH_BYTES)).await?,
        };
        let entries = match entries {
            Ok(entries) if entries.iter().all(|it| it.value.is_some()) => entries,
            Ok(_) | Err(_) => Box::pin(self.read_by_program(&keys, Code::Watch)).await?,
        };
        Ok(self.view(keys, entries))
    }

    /// The keys of a read, ascending and distinct.
    fn readable(&self, keys: &[&[u8]]) -> Result<Vec<CacheKey>, Fault> {
        self.require(Verb::Read)?;
        checked(&Code::Read, &self.namespace, self.keys(keys)?)
    }

    fn view(&self, keys: Vec<CacheKey>, entries: Vec<Entry>) -> View {
        let namespace = self.namespace.record.namespace;
        let entries = keys.into_iter().zip(entries).collect();
        View::of(namespace, entries, clock::now().0)
    }

    /// What keys held at one moment, if all are here and none changes while they are read.
    fn hits(&self, keys: &[CacheKey]) -> Option<Vec<Entry>> {
        let entries = keys.iter().map(|key| self.line(key.name()));
        let entries: Vec<_> = entries.collect::<Option<_>>()?;
        // The moment is when the last was read. Versions only grow, so the others still held their values then.
        let mut earlier = keys.iter().zip(&entries).rev().skip(1);
        let stands = earlier.all(|(key, entry)| {
            let again = self.line(key.name());
            again.is_some_and(|again| again.version == entry.version)
        });
        stands.then_some(entries)
    }

    async fn fetch(
        &self,
        keys: &[CacheKey],
        max_bytes: usize,
    ) -> Result<Result<Vec<Entry>, TooLarge>, Fault> {
        let names: Vec<_> = keys.iter().map(CacheKey::name).collect();
        let found = match self.snapshot_local(&names) {
            None => self.read_remote(&names).await,
            found => found,
        };
        self.was_declined.store(false, Relaxed);
        if let Some(entries) = found {
            return Ok(Ok(entries));
        }
        // One value is bounded already, and so is the number of lines.
        let mut limit = usize::MAX;
        if keys.len() > 1 {
            let bytes = self.value_bytes(keys);
            if bytes.is_none_or(|bytes| bytes > max_bytes) {
                return Ok(Err(TooLarge { bytes }));
            }
            limit = max_bytes;
        }
        if !here::fetch(&self.context, &self.namespace, keys, limit).await? {
            return Ok(Err(TooLarge { bytes: None }));
        }
        if let Some(entries) = self.hits(keys) {
            return Ok(Ok(entries));
        }
        // Writers take the lines away as fast as they come.
        self.read_by_program(keys, Code::Read).await.map(Ok)
    }

    /// What the lines of these keys would take, by this node's replica. That may be behind.
    fn value_bytes(&self, keys: &[CacheKey]) -> Option<usize> {
        let home = self.context.cache.homes.get(self.shard?)?;
        let bytes = home.store_unless_heavy(|store| {
            let views = keys.iter().map(|key| store.get(key));
            // A line shows only the kind of a collection.
            let in_lines = views.filter(|it| it.collection.is_none());
            in_lines.map(|it| it.value_bytes()).sum::<u64>()
        })?;
        usize::try_from(bytes).ok()
    }

    async fn read_by_program(&self, keys: &[CacheKey], code: Code) -> Result<Vec<Entry>, Fault> {
        let reply = submit(&self.context, &self.namespace, code, keys.to_vec()).await?;
        decode_versioned(&reply).map_err(|bad| {
            let what = bad.to_string();
            RouteError::Incompatible { what }.into()
        })
    }

    /// Runs a program at the home, atomically, and returns once its writes are committed. It may also use `more_keys`.
    ///
    /// # Errors
    /// `UNKNOWN_OUTCOME` if it may have taken effect. After any other it has not.
    pub(crate) async fn run(
        &self,
        program: &Program,
        more_keys: &[Bytes],
    ) -> Result<Finished, Fault> {
        let code = Code::Redis(program.clone());
        self.require(if code.only_reads() {
            Verb::Read
        } else {
            Verb::Use
        })?;
        let keys = check::keys(&self.namespace, program.keys().chain(more_keys))?;
        let output = submit(&self.context, &self.namespace, code, keys).await?;
        Finished::decode(output).ok_or_else(|| {
            let what = "the end of a program cannot be read".to_owned();
            RouteError::Incompatible { what }.into()
        })
    }

    /// The key after which a scan continues; empty if the home does not know the cursor.
    pub(crate) async fn find_cursor(&self, cursor: u64) -> Result<Vec<u8>, Fault> {
        self.require(Verb::Read)?;
        submit(
            &self.context,
            &self.namespace,
            Code::FindCursor(cursor),
            Vec::new(),
        )
        .await
    }

    /// The cursor of a scan that continues after a key.
    pub(crate) async fn save_cursor(&self, after: Vec<u8>) -> Result<u64, Fault> {
        self.require(Verb::Read)?;
        let (cursor, code) = (cursor_of(&after), Code::SaveCursor(after.into()));
        submit(&self.context, &self.namespace, code, Vec::new()).await?;
        Ok(cursor)
    }

    /// Queues a client at the keys, whose home runs the `code` of its command. Within a cohort, the longest wait is served
    /// first.
    ///
    /// # Errors
    /// If the node has no memory for it.
    pub fn wait(
        &self,
        keys: Vec<Bytes>,
        (code, cohorts): (Bytes, Bytes),
        since: Instant,
    ) -> Result<Waiter, Fault> {
        self.require(Verb::Read)?;
        let first = self.keys(keys.get(..1).unwrap_or_default())?;
        let wanted = Wanted {
            keys,
            code,
            cohorts,
            since,
        };
        blocking::wait(&self.context, &self.namespace.record, first.first(), wanted)
    }

    /// How many clients of all nodes wait.
    ///
    /// # Errors
    /// If a shard does not answer.
    pub async fn waiters(&self) -> Result<u64, Fault> {
        self.require(Verb::Read)?;
        blocking::count(&self.context, &self.namespace.record).await
    }

    /// True if it drops keys to make room.
    #[must_use]
    pub fn evicts(&self) -> bool {
        self.namespace.evicts()
    }

    /// Up to `limit` keys that begin with `prefix` and follow a cursor, in one step. None if it takes [`Self::scan`].
    pub async fn scan_direct(&self, prefix: &[u8], cursor: u64, limit: usize) -> Option<ScanPage> {
        let shard = self.shard.filter(|_| self.allows(Verb::Read))?;
        let home = (shard, self.namespace.record.namespace);
        direct::scan(&self.context, home, prefix, cursor, limit).await
    }

    /// Up to `limit` keys that begin with `prefix` and are greater than `after`.
    ///
    /// # Errors
    /// If a shard does not answer.
    pub async fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Page, Fault> {
        self.require(Verb::Read)?;
        if prefix.len() > MAX_KEY_BYTES {
            return Ok(Page::default());
        }
        let namespace = self.namespace.record.namespace;
        let limit = u32::try_from(limit).unwrap_or(MAX_PAGE).clamp(1, MAX_PAGE);
        let query = Query::Cache(CacheQuery::Scan {
            namespace,
            prefix: prefix.to_vec(),
            after: CacheKey::long(namespace, after).ok(),
            limit,
        });
        let record = &self.namespace.record;
        let (page, _charge) = scan::read(&self.context, record, query, limit, true).await?;
        let rows = page.rows.iter();
        let keys: Vec<_> = rows
            .map(|((key, view), _)| (key.name().to_vec(), view.kind))
            .collect();
        let next = keys.last().filter(|_| page.more).map(|it| it.0.clone());
        Ok(Page { keys, next })
    }

    /// How many keys have a value, those that have just expired among them. It waits for the end of a flush.
    ///
    /// # Errors
    /// If a shard does not answer.
    pub async fn count(&self) -> Result<KeyCount, Fault> {
        self.count_by(|shard, query| scan::query_keys(&self.context, shard, query))
            .await
    }

    /// The same for monitoring, which must not wait: a database counts as empty while it is being flushed.
    ///
    /// # Errors
    /// If a shard does not answer.
    pub async fn count_at_once(&self) -> Result<KeyCount, Fault> {
        self.count_by(|shard, query| async move { Ok(self.context.query(shard, query).await?) })
            .await
    }

    async fn count_by<F: Future<Output = Result<Answer, Fault>>>(
        &self,
        ask: impl Fn(ShardId, Query) -> F,
    ) -> Result<KeyCount, Fault> {
        self.require(Verb::Read)?;
        let record = &self.namespace.record;
        let namespace = record.namespace;
        let query = Query::Cache(CacheQuery::Count { namespace });
        let shards = scan::shards(&self.context, record).into_iter();
        let answers: Vec<F> = shards.map(|shard| ask(shard, query.clone())).collect();
        let mut total = KeyCount::default();
        for answer in try_join_all(answers).await? {
            if let Answer::Cache(CacheAnswer::Count(count)) = answer {
                total = total.plus(count);
            }
        }
        Ok(total)
    }

    /// Deletes all keys: atomically, if the namespace has `one_shard`.
    ///
    /// # Errors
    /// If a shard does not answer. With `UNKNOWN_OUTCOME`, the flush may go on. Without `one_shard`, some keys may be deleted.
    pub(in crate::service::cache) async fn flush(&self) -> Result<(), Fault> {
        let Some(shard) = self.shard else {
            return self.delete_scanned().await;
        };
        submit(&self.context, &self.namespace, Code::Flush, Vec::new()).await?;
        let namespace = self.namespace.record.namespace;
        let query = Query::Cache(CacheQuery::Count { namespace });
        match scan::query_keys(&self.context, shard, query).await {
            Ok(_) => Ok(()),
            Err(_) => Err(CallError::Unknown(shard).into()),
        }
    }

    /// Without `one_shard`, a transaction has one key.
    async fn delete_scanned(&self) -> Result<(), Fault> {
        let mut after = Some(Vec::new());
        while let Some(last) = after {
            let page = self.scan(&[], &last, MAX_PAGE as usize).await?;
            let names: Vec<_> = page.keys.into_iter().map(|(name, _)| name).collect();
            let deletions = self
                .keys(&names)?
                .into_iter()
                .map(|key| submit(&self.context, &self.namespace, Code::Delete, vec![key]));
            try_join_all(deletions).await?;
            after = page.next;
        }
        Ok(())
    }

    fn keys(&self, names: &[impl AsRef<[u8]>]) -> Result<Vec<CacheKey>, Fault> {
        check::keys(&self.namespace, names)
    }
}
