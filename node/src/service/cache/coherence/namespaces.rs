//! What this node remembers of namespaces, by name.
//!
//! Invariant: a namespace in use is looked at anew before anybody has to wait for that. After a quiet time its requests
//! share one short wait. So reads and writes go on while the meta shard is away.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use lockstep_model::{
    Millis,
    cache::{
        id::{BootTime, NamespaceId, NamespaceName},
        quota::Counted,
        store::{Eviction, WritePolicy, definition::MAX_BYTES},
    },
    meta::{MAX_NAMESPACES, NamespaceRecord},
};
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use super::{lines::Policy, now};

/// After what time a namespace is looked at again: for so long a node may go by older settings, or by a namespace
/// that was deleted.
const LIFE: Millis = Millis(5_000);
/// A request that finds older settings waits for fresh ones. Only requests start checks, so they may be of any age.
const MAX_AGE: Millis = Millis(6_000);
/// A node hears of deletions with its leases. After so long without, the name may belong to another namespace: a deletion
/// is answered after twice this time.
const SILENCE: Millis = Millis(1_000);
/// For how long after its start a check is waited for. It only spares requests a refusal: a deleted namespace's shards
/// take no write, and its lines end with the lease.
const CHECK_TIMEOUT: Millis = Millis(250);

/// A question to the meta shard about one namespace.
#[derive(Debug)]
struct Check {
    ended: CancellationToken,
    awaited_until: BootTime,
    /// When it ended without an answer.
    failed: Option<BootTime>,
}

/// What a request does about a namespace that is due for a check.
pub(crate) struct DueCheck {
    /// True for the one that is to start it.
    pub(crate) is_new: bool,
    /// For how long the request waits at most.
    pub(crate) wait: Millis,
    /// Cancelled by whoever runs the check, at its end.
    pub(crate) ended: CancellationToken,
}

/// A namespace as this node knows it.
#[derive(Debug)]
pub struct Namespace {
    /// As the meta shard has it.
    pub record: NamespaceRecord,
    /// When that was read.
    since: BootTime,
    /// When this node first remembered it.
    met: BootTime,
    /// The latest. One that is answered replaces this record.
    check: Mutex<Option<Check>>,
    /// Set by near caches with each renewal, so it lapses with this record.
    is_borrowed: AtomicBool,
}

impl Namespace {
    /// One whose record was just read.
    #[must_use]
    pub fn new(record: NamespaceRecord) -> Self {
        let now = now();
        Self {
            record,
            since: now,
            met: now,
            check: Mutex::default(),
            is_borrowed: AtomicBool::new(false),
        }
    }

    /// When writes are acknowledged.
    #[must_use]
    pub const fn policy(&self) -> Policy {
        match self.record.definition.write_policy {
            WritePolicy::Back | WritePolicy::Through => Policy::Durable,
            WritePolicy::BackLocal(delay) => Policy::Local(delay),
        }
    }

    /// What its limit counts; none if it has no limit.
    #[must_use]
    pub fn limit(&self) -> Option<Counted> {
        let definition = &self.record.definition;
        (definition.max_bytes < MAX_BYTES).then_some(match definition.redis {
            Some(_) => Counted::Unsaved,
            None => Counted::Stored,
        })
    }

    /// True if its homes have to hear which keys are used.
    #[must_use]
    pub fn evicts(&self) -> bool {
        self.record.definition.eviction == Eviction::Lru
    }

    /// False if its latest values may be elsewhere than in the log.
    #[must_use]
    pub fn has_programs(&self) -> bool {
        self.record.definition.redis.is_none() && self.policy() == Policy::Durable
    }

    /// A near cache uses it.
    pub fn set_borrowed(&self) {
        self.is_borrowed.store(true, Ordering::Relaxed);
    }

    /// True if every miss takes a line: near caches borrow it afterwards, or it keeps what was loaded from Redis.
    #[must_use]
    pub fn needs_lines(&self) -> bool {
        self.is_borrowed.load(Ordering::Relaxed) || self.record.definition.redis.is_some()
    }

    /// Its check has got no answer, so the next request starts another.
    pub(crate) fn fail_check(&self, now: BootTime) {
        if let Some(check) = self.check.lock().as_mut() {
            check.failed = Some(now);
        }
    }
}

/// The namespaces that this node has met. At most as many as there may be, and those that were deleted lately.
#[derive(Default)]
pub struct Namespaces {
    known: RwLock<HashMap<String, Arc<Namespace>>>,
    /// When the last renewal of a lease was asked for that a home has granted.
    heard: AtomicU64,
}

impl Namespaces {
    /// What is known of a name.
    pub fn get(&self, name: &str) -> Option<Arc<Namespace>> {
        self.known.read().get(name).cloned()
    }

    /// A home has said which namespaces were gone at that time, or later.
    pub fn heard(&self, at: BootTime) {
        self.heard.fetch_max(at.0, Ordering::Relaxed);
    }

    /// True if a renewal has named it, so that a home could say whether it is full.
    pub fn is_reported(&self, namespace: &Namespace) -> bool {
        namespace.met.0 < self.heard.load(Ordering::Relaxed)
    }

    /// From when it may have been deleted without this node hearing of it.
    fn may_be_gone(&self, namespace: &Namespace) -> BootTime {
        let heard = BootTime(self.heard.load(Ordering::Relaxed));
        heard.max(namespace.since).plus(SILENCE)
    }

    /// From when a request starts a check: so early that the wait for it is over before anybody would wait.
    fn due(&self, namespace: &Namespace) -> BootTime {
        let ahead = self.may_be_gone(namespace).before(CHECK_TIMEOUT);
        ahead.min(namespace.since.plus(LIFE))
    }

    /// Starts or joins the check of a namespace, for a request that comes `now`. None if it needs none.
    pub(crate) fn join_check(&self, namespace: &Namespace, now: BootTime) -> Option<DueCheck> {
        if now <= self.due(namespace) {
            return None;
        }
        let mut check = namespace.check.lock();
        let failed = check.take_if(|it| it.failed.is_some());
        let is_new = check.is_none();
        let check = check.get_or_insert_with(|| {
            let is_away = failed.and_then(|it| it.failed);
            let is_away = is_away.is_some_and(|at| now.since(at) < SILENCE);
            Check {
                ended: CancellationToken::new(),
                awaited_until: if is_away {
                    now
                } else {
                    now.plus(CHECK_TIMEOUT)
                },
                failed: None,
            }
        });
        let is_stale = now > self.may_be_gone(namespace) || now.since(namespace.since) > MAX_AGE;
        Some(DueCheck {
            is_new,
            wait: match is_stale {
                true => check.awaited_until.since(now),
                false => Millis(0),
            },
            ended: check.ended.clone(),
        })
    }

    /// True if this is still what is known of its name, and need not be looked at again yet.
    pub fn is_current(&self, namespace: &Arc<Namespace>) -> bool {
        let known = self.known.read();
        let known = known.get(namespace.record.name.as_str());
        known.is_some_and(|known| Arc::ptr_eq(known, namespace)) && now() <= self.due(namespace)
    }

    /// Remembers a namespace that was just read.
    pub fn remember(&self, record: NamespaceRecord) -> Arc<Namespace> {
        let name = record.name.as_str().to_owned();
        let mut namespace = Namespace::new(record);
        let mut known = self.known.write();
        if let Some(before) = known.get(&name)
            && before.record.namespace == namespace.record.namespace
        {
            namespace.met = before.met;
        }
        let namespace = Arc::new(namespace);
        if known.len() > MAX_NAMESPACES {
            known.clear();
        }
        known.insert(name, Arc::clone(&namespace));
        namespace
    }

    /// Those that are known.
    pub fn ids(&self) -> Vec<NamespaceId> {
        let known = self.known.read();
        known.values().map(|known| known.record.namespace).collect()
    }

    /// One was deleted.
    pub fn drop_gone(&self, namespace: NamespaceId) {
        let mut known = self.known.write();
        known.retain(|_, known| known.record.namespace != namespace);
    }

    /// These have a limit. One that is remembered without is looked up again before its next use.
    pub fn drop_unlimited(&self, limited: &HashSet<NamespaceId>) {
        let is_stale = |known: &Arc<Namespace>| {
            known.limit().is_none() && limited.contains(&known.record.namespace)
        };
        if !limited.is_empty() && self.known.read().values().any(is_stale) {
            self.known.write().retain(|_, known| !is_stale(known));
        }
    }

    /// It is gone.
    pub fn forget(&self, name: &NamespaceName) {
        self.known.write().remove(name.as_str());
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::store::Definition;

    use super::*;

    fn remembered() -> Option<(Namespaces, Arc<Namespace>)> {
        let namespaces = Namespaces::default();
        let namespace = namespaces.remember(NamespaceRecord {
            namespace: NamespaceId(1),
            name: NamespaceName::new("a").ok()?,
            revision: 1,
            manager: String::new(),
            definition: Definition::default(),
        });
        Some((namespaces, namespace))
    }

    #[test]
    fn a_namespace_in_use_never_waits_for_a_meta_shard_without_a_leader() {
        for has_lease in [false, true] {
            let (namespaces, namespace) = remembered().unwrap();
            let mut started = Vec::new();
            for ms in 1..=20_000 {
                let now = namespace.since.plus(Millis(ms));
                if has_lease && ms % 500 == 0 {
                    namespaces.heard(now);
                }
                if ms % 8_000 == 0 {
                    namespace.fail_check(now);
                }
                if let Some(check) = namespaces.join_check(&namespace, now) {
                    assert_eq!(check.wait, Millis(0), "after {ms} ms");
                    started.extend(check.is_new.then_some(ms));
                }
            }
            let first = if has_lease { 5_001 } else { 751 };
            assert_eq!(started, [first, 8_000, 16_000]);
        }
    }

    #[test]
    fn after_a_quiet_time_all_requests_share_one_wait() {
        let (namespaces, namespace) = remembered().unwrap();
        let at = |ms| namespace.since.plus(Millis(ms));
        let join = |ms| {
            let check = namespaces.join_check(&namespace, at(ms));
            check.map(|it| (it.is_new, it.wait.0))
        };
        // Without a lease, the name may belong to another namespace after a second.
        let expected = [
            None,
            Some((true, 250)),
            Some((false, 150)),
            Some((false, 0)),
        ];
        assert_eq!([700, 1_001, 1_101, 1_300].map(join), expected);
        // An old failure says nothing of the meta shard now, and a lease brings no new settings.
        namespace.fail_check(at(6_000));
        namespaces.heard(at(60_000));
        assert_eq!(join(60_000), Some((true, 250)));
    }
}
