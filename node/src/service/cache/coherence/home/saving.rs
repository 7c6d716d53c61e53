//! The Redis behind a namespace, as the home of a shard's keys uses it: it writes what Redis lacks, reads what only
//! Redis has, and leaves to Redis what nobody uses.
//!
//! Invariants: a home writes only over a connection after whose fence a majority has confirmed it as the leader, so no
//! deposed one writes over something newer; and nothing leaves the memory's list before
//! [`lockstep_model::cache::flush::Flush`] or Redis says so.

mod confirming;
mod exchange;
mod releasing;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    CacheCommand, CacheReply, Machine, Reply,
    body::Body,
    cache::{
        id::{CacheKey, Change as ChangeNumber, GrantNumber, NamespaceId, Term, Version},
        store::{CacheStore, Usage, command::Load, redis::Redis},
    },
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::Instant,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::ShardHome;
use crate::{
    error::fault::Fault,
    process::long_lock::LongMutex,
    service::cache::coherence::redis::{Found, RedisError},
};

/// How long a change waits at most until it is written, if Redis answers: changes of a busy key go together.
const DELAY: Duration = Duration::from_millis(50);
/// How often it is checked that Redis can be read and written.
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
/// Rows that are looked at each time, whether somebody uses them; and changes, whether they are deletions.
const MAX_LOOKED_AT: usize = 500;

/// What serves the namespaces of one home.
#[derive(Default)]
pub(super) struct Savers(LongMutex<BTreeMap<NamespaceId, Saver>>);

/// What serves one of them. It ends when this is dropped.
struct Saver {
    term: Term,
    redis: Redis,
    reads: mpsc::Sender<Read>,
    loads: Arc<Semaphore>,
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
    health: Health,
}

/// What can be done with a Redis now.
#[derive(Clone, Default, PartialEq, Eq)]
enum Health {
    /// It was not tried yet.
    #[default]
    Unknown,
    Usable,
    /// It is read, and refuses some or all writes.
    Unwritable(Fault),
    /// It is read, and somebody else has put up the fence.
    Disputed(Fault),
    Unreadable(Fault),
}

impl Health {
    const fn failure(&self) -> Option<&Fault> {
        match self {
            Self::Unknown | Self::Usable => None,
            Self::Unwritable(fault) | Self::Disputed(fault) | Self::Unreadable(fault) => {
                Some(fault)
            }
        }
    }
}

/// What came of asking Redis for a key.
#[derive(Clone, Copy)]
pub(super) enum Loaded {
    /// The memory speaks for the key.
    Here,
    /// There is no such key.
    Nothing,
    /// It holds what the cache cannot.
    Foreign,
}

impl Savers {
    /// Of these namespaces, those whose Redis cannot be read.
    pub(super) fn cut_off(&self, of: &[NamespaceId]) -> Vec<NamespaceId> {
        let savers = self.0.lock();
        let is_cut_off = |namespace: &&NamespaceId| {
            let saver = savers.get(namespace);
            saver.is_some_and(|saver| matches!(saver.progress.lock().health, Health::Unreadable(_)))
        };
        of.iter().filter(is_cut_off).copied().collect()
    }

    /// For each namespace, how its Redis is, and since when changes wait for it.
    fn state(&self) -> BTreeMap<NamespaceId, (Health, Option<Instant>)> {
        let savers = self.0.lock();
        let state = savers.iter().map(|(namespace, saver)| {
            let progress = saver.progress.lock();
            (*namespace, (progress.health.clone(), progress.behind_since))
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
    /// True if Redis was found to take reads and writes.
    pub is_usable: bool,
    /// The reason, if it was found not to.
    pub failure: Option<&'static str>,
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
        let all = self.store(|store| {
            let backed = store.backed().filter_map(|(namespace, redis)| {
                let (health, behind_since) = state.get(&namespace)?;
                Some(Saving {
                    prefix: redis.prefix.as_str().to_owned(),
                    is_usable: *health == Health::Usable,
                    failure: health.failure().map(|fault| fault.reason.as_str()),
                    pending_age: behind_since.map_or(Duration::ZERO, |since| since.elapsed()),
                    unsaved: store.unsaved_usage(namespace),
                })
            });
            backed.collect()
        });
        all.unwrap_or_default()
    }

    /// Why this home cannot use the Redis behind a namespace, with the settings that it has now.
    #[must_use]
    pub fn redis_failure(&self, namespace: NamespaceId) -> Option<Fault> {
        let (redis, fault) = {
            let savers = self.savers.0.lock();
            let saver = savers.get(&namespace)?;
            let fault = saver.progress.lock().health.failure()?.clone();
            (saver.redis.clone(), fault)
        };
        let is_current = |store: &CacheStore| store.backed().any(|it| it == (namespace, &redis));
        self.store(is_current)?.then_some(fault)
    }

    /// The command that ends a value whose time is up.
    pub(super) fn expiry(&self, key: CacheKey, version: Version, then: Version) -> CacheCommand {
        let is_backed = self.store(|store| store.is_backed(key.namespace())) == Some(true);
        match is_backed {
            true => CacheCommand::Lapse { key, version, then },
            false => CacheCommand::ExpireTraced { key, version, then },
        }
    }

    /// Has each namespace served that has a Redis behind it, and no other.
    pub(super) fn tend_savers(self: &Arc<Self>, term: Term) {
        let backed: BTreeMap<NamespaceId, Redis> = self
            .store(|store| {
                let backed = store.backed();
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
                let loads = Arc::new(Semaphore::new(MAX_LOADS));
                let work = Work {
                    home: Arc::clone(self),
                    term,
                    namespace,
                    redis: redis.clone(),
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
                    progress,
                    _stop: stop.drop_guard(),
                }
            });
            let written = saver.progress.lock().written;
            let next = self.store(|store| store.unsaved_after(namespace, written).next());
            let mut progress = saver.progress.lock();
            let since = progress.behind_since.unwrap_or_else(Instant::now);
            progress.behind_since = next.flatten().map(|_| since);
        }
    }

    /// Something of the memory as it is now.
    pub fn store<T>(&self, read: impl FnOnce(&CacheStore) -> T) -> Option<T> {
        match &*self.replica.machine.read() {
            Machine::Data(shard) => Some(read(shard.cache())),
            Machine::Meta(_) => None,
        }
    }

    /// As [`Self::store`]; none while a heavy entry is applied.
    pub fn store_unless_heavy<T>(&self, read: impl FnOnce(&CacheStore) -> T) -> Option<T> {
        match &*self.replica.machine.read_unless_heavy()? {
            Machine::Data(shard) => Some(read(shard.cache())),
            Machine::Meta(_) => None,
        }
    }

    /// True if only the Redis behind a key knows what it holds; or may know, while this shard was not told of the
    /// namespace.
    pub(super) fn is_elsewhere(&self, key: &CacheKey) -> bool {
        let is_elsewhere =
            |store: &CacheStore| store.is_elsewhere(key) || store.is_unheard_of(key.namespace());
        self.store(is_elsewhere) == Some(true)
    }

    /// Has the value of such a key come into the memory. It stays for as long as the key is granted. Nothing if Redis
    /// has to be asked again.
    pub(super) async fn load(
        &self,
        term: Term,
        key: &CacheKey,
        grant: GrantNumber,
    ) -> Option<Loaded> {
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
        let (value, left) = match told.await.ok()? {
            Found::Value(value, left) => (value, left),
            Found::Foreign => return Some(Loaded::Foreign),
            Found::Nothing => return Some(Loaded::Nothing),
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
        let is_over = left.is_some_and(|left| self.replica.time.now().since(at) > left);
        let proposer = self.proposer(term).filter(|_| !is_over)?;
        let command = CacheCommand::Load {
            key: key.clone(),
            load,
        };
        let loaded = proposer.store(command.into(), vec![bytes]);
        let is_done = matches!(loaded.await, Ok(Reply::Cache(_)));
        // What came too late was not taken, and is read again.
        (is_done && !self.is_elsewhere(key)).then_some(Loaded::Here)
    }
}

impl Work {
    /// Notes how Redis is, and logs it if that is news.
    fn report(&self, health: Health) {
        let before = std::mem::replace(&mut self.progress.lock().health, health.clone());
        let (shard, namespace) = (
            self.home.replica.shard,
            self.redis.prefix.as_str().trim_end_matches(':'),
        );
        match &health {
            Health::Usable if before.failure().is_some() => {
                tracing::info!(%shard, namespace, "Redis is back");
            }
            Health::Unwritable(fault) | Health::Disputed(fault) if health != before => {
                tracing::warn!(%shard, namespace, reason = %fault.reason, error = fault.message, "the Redis behind a namespace cannot be written: what changes is kept here until then");
            }
            Health::Unreadable(fault) if health != before => {
                tracing::warn!(%shard, namespace, reason = %fault.reason, error = fault.message, "the Redis behind a namespace cannot be used: what changes is kept here until then");
            }
            Health::Unknown
            | Health::Usable
            | Health::Unwritable(_)
            | Health::Disputed(_)
            | Health::Unreadable(_) => {}
        }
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
}
