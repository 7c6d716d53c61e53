//! The Rust SDK of Lockstep: locks, queues and a cache on a cluster.
//!
//! ```no_run
//! use lockstep_client::{Client, ClientConfig};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(ClientConfig::new(["10.0.0.1:7400", "10.0.0.2:7400"])).await?;
//! let guard = client.lock("orders/42").acquire().await?;
//! if let Err(loss) = guard.run(work_with(guard.token())).await {
//!     eprintln!("stopped: {loss}");
//! }
//! guard.release().await?;
//! # Ok(())
//! # }
//! # async fn work_with(_: lockstep_client::FencingToken) {}
//! ```
//!
//! - [`Client`] knows the cluster's nodes, shards and leaders. It asks the right node and, if that
//!   fails, another.
//! - [`Session`] is a leased identity. It keeps itself alive, survives the loss of nodes, and knows
//!   when it is over. [`Client::lock`] needs none: it uses one that reopens by itself.
//! - [`Client::job`] runs something once for each period, across all replicas.
//! - [`LockGuard`] is a held lock, with its fencing token and a future that resolves when it is lost.
//!   [`PermitGuard`] and [`Leadership`] are the same for semaphores and elections;
//!   [`Session::barrier`] lets parties wait for each other. A [`Candidate`] campaigns again when its session is lost.
//! - [`Client::watch`] reports who holds what as it changes, [`Client::observe`] who leads.
//! - [`Client::cache`] reads and writes keys that every node keeps in memory.
//! - [`Client::queues`] leads to message queues, their [`Producer`]s and [`Consumer`]s.
//! - [`QueueOptions`] and [`NamespaceOptions`] build the settings of a queue and of a namespace of the cache.
//!
//! # Deadlocks
//!
//! If waits form a cycle, the cluster fails one of them with [`AcquireError::Deadlock`]; its session
//! lives on. Cycles are found between *owners*. An owner stands for one thread of control in a
//! session. [`Client::lock`] makes the calling task one. With [`Session::lock`],
//! use the same [`LockRequest::owner`] for all locks that a thread takes one after another:
//!
//! ```no_run
//! # async fn example(session: lockstep_client::Session) -> Result<(), lockstep_client::AcquireError> {
//! let from = session.lock("account/1").owner("transfer-7").acquire().await?;
//! let to = session.lock("account/2").owner("transfer-7").acquire().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Locks that are taken together, with [`Session::lock_many`], need no owner for this.
//!
//! Invariant: a lock counts as held only while the cluster cannot have given it to anybody else, and
//! an operation takes effect at most once, however often it is sent.

mod accounts;
mod address;
mod backoff;
mod backup;
mod cache;
mod cache_pipe;
mod channels;
mod client;
mod cluster;
pub mod config;
mod deadline;
mod error;
#[cfg(feature = "fake")]
#[doc(hidden)]
pub mod fake;
mod labels;
mod lease_time;
mod locks;
mod millis;
mod outage;
mod placement;
mod queues;
mod security;
mod session;
mod status;
mod task_context;
mod trace;
mod trunk;

pub use lockstep_model::{
    accounts::TokenHash,
    cache::id::Version as CacheVersion,
    id::{
        ClusterId, FencingToken, NameError, NodeId, Priority, Revision, SessionEpoch, SessionId,
        ShardId,
    },
    locks::{change::ChangeKind, mode::Mode},
    queue::Overflow,
    rule::{BadRule, Rule},
    subject,
};

pub use self::{
    accounts::{Accounts, Caller, Quota, Token, User},
    address::AddressError,
    backup::{
        Backup, BackupContents, BackupEntry, BackupOrder, BackupPart, BackupPartKind,
        BackupSummary, BackupVerifier, RestoreExpired, RestoreProgress, RestoreSelection, Restored,
        RestoredSelection,
    },
    cache::{
        Cache, CacheActivity, CacheEntry, CacheError, CacheEvent, CacheKeyInfo, CacheLine,
        CacheRow, CacheWatch, CollectionInfo, CollectionKind, CollectionPage, CollectionSummary,
        Delete, Element, Eviction, ImportedKey, ImportedValue, Increment, LineState, LoadError,
        Namespace, NamespaceDescription, NamespaceInfo, NamespaceOptions, NamespaceSettings,
        Namespaces, NearCacheStats, OperationResult, Put, Redis, RedisStatus, StreamEntry,
        StreamItem, StreamPage, Transacted, Transaction, TypedCache, TypedEntry, TypedReadError,
        WritePolicy, Written,
    },
    client::compare::{ReplicaVerdict, ShardComparison},
    client::diagnostics::{HotItem, ItemKind, LargeItem, Ranking, SlowLog, SlowRequest},
    client::usage::{NodeUsage, Usage},
    client::{Client, Release},
    config::ClientConfig,
    error::{
        AcquireError, BackupError, CloseError, ConnectError, DowngradeError, Loss, ProclaimError,
        Reason, ReleaseError, RenewError, RequestError, ServerError, UpgradeError,
    },
    locks::{
        acquire::Wait,
        barrier::BarrierRequest,
        deadlock::{Deadlock, Deadlocks, WaitFor},
        election::{Candidate, ElectionRequest, Leader, Leadership, Observer},
        guard::LockGuard,
        job::{Job, JobRun, Period},
        lock::{LockManyRequest, LockRequest},
        record::LockRecord,
        semaphore::{PermitGuard, SemaphoreRequest},
        view::{Holder, LockInfo, Page, SessionInfo, SessionView, Waiter},
        watch::{Change, Position, Target, Watch, WatchEvent},
    },
    queues::{
        Confirmation, Consumer, ConsumerClient, ConsumerInfo, ConsumerList, Delivery, Depth,
        ExtraSettings, Message, Origin, PartitionInfo, PeekedDetails, PeekedMessage, PeekedState,
        Producer, PublishError, Published, Queue, QueueDescription, QueueInfo, QueueOptions,
        QueueSettings, QueueTotals, Queues, Received, Redriven, Schedule, ScheduleSpec,
        ScheduleTarget, Schedules, SettleError, Subscription, Topic, Topics,
    },
    security::SecurityError,
    session::{Session, SessionOptions, SessionState},
    status::{
        ClusterStatus, HealthProblem, HealthProblemKind, Lifecycle, NodeHealth, NodeSecurity,
        NodeStatus, ReplicaStatus, ShardStatus, Transferred, UpgradeStatus,
    },
};

/// Part of the types that [`Client::unary`] infers.
#[doc(hidden)]
pub use self::channels::CallMetadata;

/// For the bindings of other languages.
#[doc(hidden)]
pub use self::{locks::active_hold::HoldMonitor, task_context::TaskContext};

#[cfg(unix)]
pub use self::queues::shutdown::shutdown_signal;

/// The examples in the documents, as documentation tests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/use/sdk.md")]
struct Documented;
#[cfg(doctest)]
#[doc = include_str!("../../../docs/use/locks.md")]
struct DocumentedLocks;
#[cfg(doctest)]
#[doc = include_str!("../../../docs/use/cache.md")]
struct DocumentedCache;
#[cfg(doctest)]
#[doc = include_str!("../../../docs/use/queues.md")]
struct DocumentedQueues;
#[cfg(doctest)]
#[doc = include_str!("../../../docs/use/topics.md")]
struct DocumentedTopics;
#[cfg(doctest)]
#[doc = include_str!("../../../docs/use/schedules.md")]
struct DocumentedSchedules;
