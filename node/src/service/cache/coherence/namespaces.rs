//! What this node remembers of namespaces, by name.
//!
//! Invariant: it is looked at anew every [`LIFE`], and nobody waits long for that, so that reads go on while the meta
//! shard is away.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use lockstep_model::{
    Millis,
    cache::{
        id::{BootTime, NamespaceId, NamespaceName},
        memory::{Eviction, WritePolicy, definition::MAX_BYTES},
        quota::Counted,
    },
    meta::{MAX_NAMESPACES, NamespaceRecord},
};
use parking_lot::RwLock;

use super::{lines::Policy, now};

/// After what time a namespace is looked at again: for so long a node may go by older settings, or by a namespace
/// that was deleted.
const LIFE: Duration = Duration::from_secs(5);
/// A node hears of deletions with its leases. After so long without, the name may belong to another namespace: a deletion
/// is answered after twice this time.
const SILENCE: Millis = Millis(1_000);

/// A namespace as this node knows it.
#[derive(Debug)]
pub struct Namespace {
    /// As the meta shard has it.
    pub record: NamespaceRecord,
    since: Instant,
    /// When this node first remembered it.
    met: BootTime,
    /// True while it is looked at again.
    is_checked: AtomicBool,
    /// Set by near caches with each renewal, so it lapses with this record.
    is_borrowed: AtomicBool,
}

impl Namespace {
    /// One whose record was just read.
    #[must_use]
    pub fn new(record: NamespaceRecord) -> Self {
        Self {
            record,
            since: Instant::now(),
            met: now(),
            is_checked: AtomicBool::new(false),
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

    /// A near cache uses it.
    pub fn set_borrowed(&self) {
        self.is_borrowed.store(true, Ordering::Relaxed);
    }

    /// True if every miss takes a line: near caches borrow it afterwards, or it keeps what was loaded from Redis.
    #[must_use]
    pub fn needs_lines(&self) -> bool {
        self.is_borrowed.load(Ordering::Relaxed) || self.record.definition.redis.is_some()
    }

    /// True for the one who is to look at it again.
    pub(crate) fn begin_check(&self) -> bool {
        self.since.elapsed() > LIFE && !self.is_checked.swap(true, Ordering::Relaxed)
    }

    /// True if nobody has asked for it since it became due to be looked at again, a second or more ago.
    pub(crate) fn was_idle(&self) -> bool {
        self.since.elapsed() > LIFE + Duration::from_secs(1)
    }

    /// That did not succeed: it is tried again.
    pub(crate) fn fail_check(&self) {
        self.is_checked.store(false, Ordering::Relaxed);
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

    /// True if it may have been deleted without this node hearing of it.
    pub fn may_be_gone(&self, namespace: &Namespace) -> bool {
        let heard = BootTime(self.heard.load(Ordering::Relaxed));
        now().since(heard) > SILENCE && namespace.since.elapsed() > Duration::from_millis(SILENCE.0)
    }

    /// True if this is still what is known of its name, and need not be looked at again yet.
    pub fn is_current(&self, namespace: &Arc<Namespace>) -> bool {
        let known = self.known.read();
        let known = known.get(namespace.record.name.as_str());
        known.is_some_and(|known| Arc::ptr_eq(known, namespace))
            && namespace.since.elapsed() <= LIFE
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
