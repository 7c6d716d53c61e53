//! The Redis behind a namespace, as the home of a shard's keys uses it: it writes what Redis lacks, reads what only
//! Redis has, and leaves to Redis what nobody uses.
//!
//! Invariants: a home writes only over a connection after whose fence a majority has confirmed it as the leader, so no
//! deposed one writes over something newer; and nothing leaves the memory's list before [`Flush`] or Redis says so.

mod confirming;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use lockstep_model::{
    CacheCommand, CacheReply, Machine, Reply,
    body::Body,
    cache::{
        flush::Flush,
        home::HomeEvent,
        id::{CacheKey, Change as ChangeNumber, GrantNumber, NamespaceId, Term, Version},
        memory::{Memory, Usage, command::Load, redis::Redis, saving::Unsaved},
    },
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::ShardHome;
use crate::coherence::{
    now,
    redis::{Change, Durability, Fence, Found, RedisError, Session},
};

/// How long a change waits at most until it is written, if Redis answers: changes of a busy key go together.
const DELAY: Duration = Duration::from_millis(50);
/// How often an idle connection is looked at.
const CHECK: Duration = Duration::from_secs(1);
/// Most keys that are written, or read, at once. Redis serves nobody else meanwhile.
const MAX_KEYS: usize = 256;
/// Most bytes of values that are written at once, but for a single one.
const MAX_BYTES: usize = 1 << 20;
/// Most keys that are on their way from Redis into the memory: each may have a value of the largest size. Beyond, agents'
/// requests wait.
const MAX_LOADS: usize = 64;
/// Pause before a server is connected with again.
const RECONNECT: Duration = Duration::from_millis(500);
/// Rows that are looked at each time, whether somebody uses them.
const MAX_LOOKED_AT: usize = 500;
/// How long a connection lasts before anything is left to Redis. The agents have asked a new home for what they use by
/// then.
const RELEASES_AFTER: Duration = Duration::from_secs(60);

/// What serves the namespaces of one home.
#[derive(Default)]
pub(super) struct Savers(Mutex<BTreeMap<NamespaceId, Saver>>);

/// What serves one of them. It ends when this is dropped.
struct Saver {
    term: Term,
    redis: Redis,
    reads: mpsc::Sender<Read>,
    loads: Arc<Semaphore>,
    is_cut_off: Arc<AtomicBool>,
    progress: Arc<Mutex<Progress>>,
    _stop: DropGuard,
}

/// Somebody wants a key.
struct Read {
    name: Bytes,
    answer: oneshot::Sender<Found>,
}

/// The task behind a [`Saver`].
struct Work {
    home: Arc<ShardHome>,
    term: Term,
    namespace: NamespaceId,
    redis: Redis,
    is_cut_off: Arc<AtomicBool>,
    loads: Arc<Semaphore>,
    progress: Arc<Mutex<Progress>>,
}

/// How far the writing has come.
#[derive(Default)]
struct Progress {
    /// The last change that Redis took over the latest connection.
    written: ChangeNumber,
    /// Since when Redis has not caught up.
    behind_since: Option<Instant>,
}

impl Savers {
    /// Of these namespaces, those whose Redis does not answer.
    pub(super) fn cut_off(&self, of: &[NamespaceId]) -> Vec<NamespaceId> {
        let savers = self.0.lock();
        let is_cut_off = |namespace: &&NamespaceId| {
            let saver = savers.get(namespace);
            saver.is_some_and(|saver| saver.is_cut_off.load(Ordering::Relaxed))
        };
        of.iter().filter(is_cut_off).copied().collect()
    }

    /// For each namespace, whether its Redis does not answer, and since when changes wait for it.
    fn state(&self) -> BTreeMap<NamespaceId, (bool, Option<Instant>)> {
        let savers = self.0.lock();
        let state = savers.iter().map(|(namespace, saver)| {
            let is_cut_off = saver.is_cut_off.load(Ordering::Relaxed);
            (*namespace, (is_cut_off, saver.progress.lock().behind_since))
        });
        state.collect()
    }

    /// The home has ended.
    pub(super) fn stop(&self) {
        self.0.lock().clear();
    }
}

/// How a home and the Redis behind a namespace get on.
pub struct Saving {
    /// What the keys of the namespace begin with in Redis: its name, and a colon.
    pub prefix: String,
    /// True if Redis does not answer.
    pub is_cut_off: bool,
    /// Changed keys that it may lack.
    pub unsaved: Usage,
    /// For how long changes have waited to be written there, as far as this home has seen.
    pub pending_age: Duration,
}

impl ShardHome {
    /// How the home and what is behind its namespaces get on.
    #[must_use]
    pub fn saving(&self) -> Vec<Saving> {
        let state = self.savers.state();
        let all = self.memory(|memory| {
            let backed = memory.backed().filter_map(|(namespace, redis)| {
                let (is_cut_off, behind_since) = *state.get(&namespace)?;
                Some(Saving {
                    prefix: redis.prefix.as_str().to_owned(),
                    is_cut_off,
                    pending_age: behind_since.map_or(Duration::ZERO, |since| since.elapsed()),
                    unsaved: memory.unsaved_usage(namespace),
                })
            });
            backed.collect()
        });
        all.unwrap_or_default()
    }

    /// Has each namespace served that has a Redis behind it, and no other.
    pub(super) fn tend_savers(self: &Arc<Self>, term: Term) {
        let backed: BTreeMap<NamespaceId, Redis> = self
            .memory(|memory| {
                let backed = memory.backed();
                backed
                    .map(|(namespace, redis)| (namespace, redis.clone()))
                    .collect()
            })
            .unwrap_or_default();
        let mut savers = self.savers.0.lock();
        savers.retain(|namespace, saver| {
            saver.term == term && backed.get(namespace) == Some(&saver.redis)
        });
        for (namespace, redis) in backed {
            let saver = savers.entry(namespace).or_insert_with(|| {
                let (reads, wanted) = mpsc::channel(MAX_LOADS);
                let stop = CancellationToken::new();
                let is_cut_off = Arc::new(AtomicBool::new(false));
                let loads = Arc::new(Semaphore::new(MAX_LOADS));
                let work = Work {
                    home: Arc::clone(self),
                    term,
                    namespace,
                    redis: redis.clone(),
                    is_cut_off: Arc::clone(&is_cut_off),
                    loads: Arc::clone(&loads),
                    progress: Arc::default(),
                };
                let progress = Arc::clone(&work.progress);
                tokio::spawn(stop.clone().run_until_cancelled_owned(work.run(wanted)));
                Saver {
                    term,
                    redis,
                    reads,
                    loads,
                    is_cut_off,
                    progress,
                    _stop: stop.drop_guard(),
                }
            });
            let mut progress = saver.progress.lock();
            let next =
                self.memory(|memory| memory.unsaved_after(namespace, progress.written).next());
            let since = progress.behind_since.unwrap_or_else(Instant::now);
            progress.behind_since = next.flatten().map(|_| since);
        }
    }

    /// Something of the memory as it is now.
    pub fn memory<T>(&self, read: impl FnOnce(&Memory) -> T) -> Option<T> {
        match &*self.replica.machine.read() {
            Machine::Data(shard) => Some(read(shard.cache())),
            Machine::Meta(_) => None,
        }
    }

    /// True if only the Redis behind a key knows what it holds; or may know, while this shard was not told of the
    /// namespace.
    pub(super) fn is_elsewhere(&self, key: &CacheKey) -> bool {
        let is_elsewhere =
            |memory: &Memory| memory.is_elsewhere(key) || memory.is_unheard_of(key.namespace());
        self.memory(is_elsewhere) == Some(true)
    }

    /// Has the value of such a key come into the memory. It stays for as long as the key is granted. False if there is
    /// none; nothing if that is not to be known now.
    pub(super) async fn load(
        &self,
        term: Term,
        key: &CacheKey,
        grant: GrantNumber,
    ) -> Option<bool> {
        let (reads, loads) = {
            let savers = self.savers.0.lock();
            let saver = savers.get(&key.namespace())?;
            (saver.reads.clone(), Arc::clone(&saver.loads))
        };
        let _turn = loads.acquire().await.ok()?;
        let at = self.replica.time.now();
        let (answer, told) = oneshot::channel();
        let name = Bytes::copy_from_slice(key.name());
        reads.send(Read { name, answer }).await.ok()?;
        let Some((value, left)) = told.await.ok()? else {
            return Some(false);
        };
        let bytes = Bytes::from_owner(value);
        let load = Load {
            // Before all that is written under the grant.
            version: Version {
                term,
                grant,
                sequence: 0,
            },
            body: Body {
                length: u32::try_from(bytes.len()).ok()?,
                checksum: crc32fast::hash(&bytes),
            },
            left,
            at,
        };
        if !self.leads(term) {
            return None;
        }
        let command = CacheCommand::Load {
            key: key.clone(),
            load,
        };
        let loaded = self.replica.proposer.store(command.into(), vec![bytes]);
        let is_done = matches!(loaded.await, Ok(Reply::Cache(_)));
        // What came too late was not taken, and is read again.
        (is_done && !self.is_elsewhere(key)).then_some(true)
    }
}

impl Work {
    /// Serves the namespace until that is cancelled.
    async fn run(self, mut reads: mpsc::Receiver<Read>) {
        loop {
            let Err(error) = self.serve(&mut reads).await;
            let was_cut_off = self.is_cut_off.swap(true, Ordering::Relaxed);
            let (shard, namespace) = (self.home.replica.shard, self.namespace);
            if was_cut_off {
                tracing::debug!(%shard, %namespace, %error, "Redis is still away");
            } else {
                tracing::warn!(%shard, %namespace, %error, "the Redis behind a namespace cannot be used: what changes is kept here until then");
            }
            // They are asked for again.
            while reads.try_recv().is_ok() {}
            sleep(RECONNECT).await;
        }
    }

    /// Serves it over one connection.
    async fn serve(&self, reads: &mut mpsc::Receiver<Read>) -> Result<Infallible, RedisError> {
        let mut session = Session::open(&self.redis).await?;
        let fence = Fence::new(&self.redis, self.home.replica.shard.0);
        session.put_up(&fence).await?;
        // Whoever was elected meanwhile puts its fence up after this one.
        let confirmed = self.home.replica.confirm_leadership().await;
        confirmed.map_err(|error| RedisError::Here(error.to_string()))?;
        if !self.home.leads(self.term) {
            return Err(RedisError::Here("another node leads the shard".to_owned()));
        }
        if self.is_cut_off.swap(false, Ordering::Relaxed) {
            tracing::info!(shard = %self.home.replica.shard, namespace = %self.namespace, "Redis is back");
        }
        self.progress.lock().written = ChangeNumber::default();
        let durability = Durability::of(&session);
        tokio::select! {
            ended = self.exchange(session, &fence, reads) => ended,
            never = self.confirm(durability, &fence) => match never {},
        }
    }

    /// Reads and writes behind a fence that stands.
    async fn exchange(
        &self,
        mut session: Session,
        fence: &Fence,
        reads: &mut mpsc::Receiver<Read>,
    ) -> Result<Infallible, RedisError> {
        let (mut flush, opened) = (Flush::default(), Instant::now());
        let mut checked = Instant::now();
        let (mut looked_at, mut releases) = (None, false);
        let mut ticks = interval(DELAY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(first) = reads.recv() => {
                    self.read(&mut session, reads, first).await?;
                    continue;
                }
                _ = ticks.tick() => {}
            }
            let asked = now();
            let (has_written, has_more) = self.write(&mut session, fence, &mut flush).await?;
            if has_more {
                ticks.reset_immediately();
            } else {
                self.progress.lock().behind_since = None;
            }
            let is_due = checked.elapsed() >= CHECK;
            if is_due {
                if !has_written {
                    session.write(fence, &[]).await?;
                }
                checked = Instant::now();
                if let Some(kept) = flush.kept(asked) {
                    self.kept(kept).await?;
                }
            }
            if opened.elapsed() >= RELEASES_AFTER && (is_due || releases) {
                (looked_at, releases) = self.release(looked_at.as_ref());
            }
        }
    }

    /// Reads what is wanted now.
    async fn read(
        &self,
        session: &mut Session,
        reads: &mut mpsc::Receiver<Read>,
        first: Read,
    ) -> Result<(), RedisError> {
        let mut wanted = vec![first];
        while wanted.len() < MAX_KEYS
            && let Ok(next) = reads.try_recv()
        {
            wanted.push(next);
        }
        let names: Vec<_> = wanted.iter().map(|read| read.name.clone()).collect();
        let found = session.read(&names).await?;
        for (read, found) in wanted.into_iter().zip(found) {
            // Who does not wait any more asks again.
            let _ = read.answer.send(found);
        }
        Ok(())
    }

    /// Writes the next changes. Whether there were some, and whether more wait than are written at once.
    async fn write(
        &self,
        session: &mut Session,
        fence: &Fence,
        flush: &mut Flush,
    ) -> Result<(bool, bool), RedisError> {
        let after = flush.written();
        let unsaved = self.home.memory(|memory| {
            let unsaved = memory.unsaved_after(self.namespace, after);
            unsaved.take(MAX_KEYS).collect::<Vec<_>>()
        });
        let (mut changes, mut bytes, mut last) = (Vec::new(), 0, after);
        let unsaved = unsaved.unwrap_or_default();
        let mut has_more = unsaved.len() == MAX_KEYS;
        for one in unsaved {
            let length = one.body.map_or(0, |body| body.length as usize);
            if bytes + length > MAX_BYTES && !changes.is_empty() {
                has_more = true;
                break;
            }
            bytes += length;
            last = one.change;
            changes.extend(self.change(one).await?);
        }
        if last == after {
            return Ok((false, false));
        }
        session.write(fence, &changes).await?;
        flush.wrote(now(), last);
        self.progress.lock().written = last;
        Ok((true, has_more))
    }

    /// What is to be written of a key; nothing if it has changed again, for then its turn is yet to come.
    async fn change(&self, of: Unsaved) -> Result<Option<Change>, RedisError> {
        let value = match of.body {
            None => None,
            Some(body) => match self.home.value(&body).await {
                Ok(value) => {
                    let now = self.home.replica.time.now();
                    Some((value, of.expires.map(|at| at.since(now))))
                }
                Err(error) => {
                    let is_last = |memory: &Memory| memory.is_last_change(&of.key, of.change);
                    return match self.home.memory(is_last) {
                        Some(true) => Err(RedisError::Here(error)),
                        Some(false) | None => Ok(None),
                    };
                }
            },
        };
        let name = Bytes::copy_from_slice(of.key.name());
        Ok(Some(Change { name, value }))
    }

    /// Redis is sure to keep all changes up to one.
    async fn kept(&self, to: ChangeNumber) -> Result<(), RedisError> {
        let namespace = self.namespace;
        loop {
            let saved = CacheCommand::Saved { namespace, to };
            let saved = self.home.replica.proposer.propose(saved.into()).await;
            let saved = saved.map_err(|error| RedisError::Here(error.to_string()))?;
            if !matches!(
                saved,
                Reply::Cache(CacheReply::Forgotten { more: true, .. })
            ) {
                return Ok(());
            }
        }
    }

    /// Leaves the next rows to Redis that nobody uses. The last that was looked at, or none at the end; and whether
    /// there were some.
    fn release(&self, after: Option<&CacheKey>) -> (Option<CacheKey>, bool) {
        let rows = self.home.memory(|memory| {
            let rows = memory.releasable_after(self.namespace, after, MAX_LOOKED_AT);
            let rows = rows.map(|(key, version, may_go)| (key.clone(), version, may_go));
            rows.collect::<Vec<_>>()
        });
        let mut rows = rows.unwrap_or_default();
        let last = rows.last().map(|(key, ..)| key.clone());
        {
            let home = self.home.home.lock();
            let is_used = |key: &CacheKey| home.as_ref().is_none_or(|home| home.is_used(key));
            rows.retain(|(key, _, may_go)| *may_go && !is_used(key));
        }
        let releases = !rows.is_empty();
        for (key, version, _) in rows {
            self.home.step(self.term, HomeEvent::Release(key, version));
        }
        (last, releases)
    }
}
