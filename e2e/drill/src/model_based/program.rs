//! The steps of a program.
//!
//! Invariant: every step is valid in every state, so a program stays one when steps are taken out. A step on a queue
//! that does not exist expects to be told so.

use std::time::Duration;

/// How many queues a program uses. The last one is the dead-letter queue of the others.
pub(super) const QUEUES: usize = 3;
/// How many topics it uses.
pub(super) const TOPICS: usize = 2;
/// How many cache namespaces it uses.
pub(super) const NAMESPACES: usize = 2;
/// Keys of a namespace that most operations meet on.
pub(super) const HOT_KEYS: u16 = 5;
/// Data shards of its cluster.
pub(super) const SHARDS: u32 = 2;

/// One thing that a user does, or that happens to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A call about a queue, sent to a node.
    Queue {
        /// Which node.
        node: usize,
        /// Which queue.
        queue: usize,
        /// What is asked.
        call: QueueCall,
    },
    /// A call about a topic, sent to a node.
    Topic {
        /// Which node.
        node: usize,
        /// Which topic.
        topic: usize,
        /// What is asked.
        call: TopicCall,
    },
    /// A call about a namespace, sent to a node.
    Cache {
        /// Which node.
        node: usize,
        /// Which namespace.
        namespace: usize,
        /// What is asked.
        call: CacheCall,
    },
    /// A node is killed, and started again.
    Kill(usize),
    /// A node stops in order, and is started again.
    Restart(usize),
    /// All nodes are killed, and stay down for longer than a short span.
    Outage,
    /// A backup is saved, all data is lost, and the backup is restored twice.
    Restore,
    /// A backup is saved, and restored into the cluster that it came from.
    RestoreIntoSource,
    /// Much is written to a queue and a namespace of its own, which are then deleted.
    Churn,
}

/// A TTL, a delay or an id window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    /// Ends within the program.
    Short,
    /// Outlasts it.
    Long,
}

impl Span {
    pub(super) const fn duration(self) -> Duration {
        Duration::from_millis(self.millis())
    }

    pub(super) const fn millis(self) -> u64 {
        match self {
            Self::Short => 3_000,
            Self::Long => 3_600_000,
        }
    }
}

/// What is asked of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueCall {
    Create(QueueSettings),
    /// The number of partitions stays as it is.
    Update(QueueSettings),
    Pause(bool),
    Delete {
        if_empty: bool,
    },
    Publish(Vec<NewMessage>),
    /// Receives at most one message for each verdict, and settles it so.
    Receive(Vec<Verdict>),
    /// Settles the oldest delivery that was held.
    Settle(Verdict),
    /// A consumer with this prefetch dies while it handles its first message.
    Crash {
        prefetch: u32,
    },
    Purge,
    Redrive,
}

/// What is asked of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicCall {
    Create,
    Delete,
    /// The filter is the value that a header must have.
    Subscribe {
        queue: usize,
        filter: Option<u8>,
    },
    Unsubscribe {
        queue: usize,
    },
    /// Each message with the value of its header, if it has one.
    Publish(Vec<(NewMessage, Option<u8>)>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueSettings {
    pub partitions: u32,
    pub max_deliveries: u32,
    pub has_dead_letter_queue: bool,
    pub single_active_consumer: bool,
    /// Holds for each partition, so it is only set where there is one.
    pub limit: Option<Limit>,
    pub drops_oldest: bool,
    pub id_window: Span,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Length(u64),
    /// Halfway between two multiples of the messages' sizes, so that their envelopes decide nothing.
    Bytes(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewMessage {
    pub bytes: u64,
    pub key: Option<u8>,
    pub priority: u32,
    pub delay: Option<Span>,
    pub ttl: Option<Span>,
    /// Messages of one id have one key.
    pub id: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Ack,
    Nack(Option<Span>),
    Reject,
    GiveBack,
    /// The lease is extended beyond the program's end.
    Hold,
}

/// What is asked of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheCall {
    Create(NamespaceSettings),
    Update(NamespaceSettings),
    Delete,
    /// Operations, each on the key with that number, one request after another.
    Execute(Vec<(u16, Operation)>),
    /// The same as one transaction, with their conditions as its own.
    Transact(Vec<(u16, Operation)>),
    /// Writes more than a namespace with a limit takes, to other keys than the hot ones.
    Fill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamespaceSettings {
    pub write_policy: lockstep_proto::cache::v1::WritePolicy,
    pub default_ttl: Option<Span>,
    pub max_bytes: Option<u64>,
    pub evicts: bool,
    pub one_shard: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    Put(Value, Ttl, Condition),
    Delete(Condition),
    Increment(i64, Ttl),
    Touch(Ttl),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    Number(i64),
    /// So many bytes, which are no number.
    Text(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ttl {
    Unchanged,
    Forever,
    After(Span),
    /// Only if the key has no value.
    IfNew(Span),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Always,
    Absent,
    Present,
    Value(Value),
}
