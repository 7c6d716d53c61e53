//! What a shard can be told to do: the only way in which its state ever changes.
//!
//! Invariant: a command carries all that decides its effect. Its encoding ([`Batch::encode`]) is a
//! disk and wire format. What is true of each command stands beside its enum, in its service's room;
//! here is only which services there are.

mod codec;

use crate::{
    cache::{CacheCommand, read_lease::Changed},
    locks::command::LockCommand,
    meta::backup::{PartialCommand, RestoreCommand},
    meta::command::MetaCommand,
    queue::QueueCommand,
    session::SessionCommand,
    types::{
        body::Body,
        clock::ClockCommand,
        id::{Serial, SessionId, ShardTime, Timestamp},
    },
};

/// Most commands in one batch: bounds the work of one `apply`.
pub const MAX_COMMANDS_PER_BATCH: usize = 4_096;
/// Bytes of a command's parts of fixed length, about.
const FIXED_BYTES: usize = 64;

/// One Raft log entry: commands that are applied together, at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The shard's time, as its leader counts it. A machine takes the later of this and the latest
    /// time that it has seen, so time never goes back.
    pub at: ShardTime,
    /// The leader's wall clock, for people: when something was opened, taken, asked for. It may be wrong
    /// and may go back, and nothing is decided by it.
    pub wall: Timestamp,
    /// At most [`MAX_COMMANDS_PER_BATCH`].
    pub commands: Vec<Command>,
}

/// A change of a shard's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Of the sessions that it knows.
    Session(SessionCommand),
    /// Of its locks.
    Lock(LockCommand),
    /// Ends what is due by the shard's time, in every service: see [`Shard::next_deadline`](crate::shard::Shard::next_deadline).
    Expire,
    /// Of the meta shard's tables.
    Meta(MetaCommand),
    /// Of its queues.
    Queue(QueueCommand),
    /// Of its cache's memory.
    Cache(CacheCommand),
    /// Of the clock by which its messages and cached values expire.
    Clock(ClockCommand),
    /// Of a restore, for a shard of either kind.
    Restore(RestoreCommand),
}

impl Command {
    /// True if the state may need more room afterwards, because a client asked for something. A node whose
    /// disk is nearly full refuses these. All that gives something back, ends something, or keeps alive
    /// what is there goes on, or nothing would ever free the disk; and so does what is about nodes, because
    /// another node may be the remedy.
    #[must_use]
    pub const fn grows(&self) -> bool {
        match self {
            Self::Session(command) => command.grows(),
            Self::Lock(command) => command.grows(),
            Self::Meta(command) => command.grows(),
            Self::Queue(command) => command.grows(),
            Self::Cache(command) => command.grows(),
            Self::Restore(command) => command.grows(),
            Self::Expire | Self::Clock(_) => false,
        }
    }

    /// True if its effect depends on the [expiry clock](crate::types::clock), which has to be advanced before it.
    #[must_use]
    pub const fn uses_expiry_clock(&self) -> bool {
        match self {
            Self::Queue(_)
            | Self::Cache(_)
            | Self::Restore(_)
            | Self::Lock(LockCommand::BeginRun { .. }) => true,
            Self::Session(_) | Self::Lock(_) | Self::Expire | Self::Meta(_) | Self::Clock(_) => {
                false
            }
        }
    }

    /// What it may change for readers of the cache.
    pub fn cache_changes(&self) -> impl Iterator<Item = Changed<'_>> {
        let (all, keys) = match self {
            Self::Cache(command) => (None, Some(command.changes())),
            Self::Restore(_) => (Some(Changed::All), None),
            Self::Session(_)
            | Self::Lock(_)
            | Self::Expire
            | Self::Meta(_)
            | Self::Queue(_)
            | Self::Clock(_) => (None, None),
        };
        all.into_iter().chain(keys.into_iter().flatten())
    }

    /// True if doing it twice is the same as doing it once.
    #[must_use]
    pub fn repeatable(&self) -> bool {
        match self {
            Self::Session(command) => command.repeatable(),
            Self::Lock(command) => command.repeatable(),
            Self::Expire | Self::Clock(_) | Self::Restore(_) => true,
            Self::Meta(command) => command.repeatable(),
            Self::Queue(command) => command.repeatable(),
            Self::Cache(command) => command.repeatable(),
        }
    }

    /// The request that it may block; none if it is answered at once.
    #[must_use]
    pub const fn waits(&self) -> Option<(SessionId, Serial)> {
        match self {
            Self::Session(command) => command.waits(),
            Self::Lock(command) => command.waits(),
            Self::Queue(command) => command.waits(),
            Self::Cache(command) => command.waits(),
            Self::Expire | Self::Clock(_) | Self::Restore(_) => None,
            Self::Meta(command) => command.waits(),
        }
    }

    /// About how many bytes it is encoded in; never less than half.
    #[must_use]
    pub fn weight(&self) -> usize {
        FIXED_BYTES
            + match self {
                Self::Session(command) => command.weight(),
                Self::Lock(command) => command.weight(),
                Self::Restore(command) => command.weight(),
                Self::Expire | Self::Clock(_) => 0,
                Self::Meta(command) => command.weight(),
                Self::Queue(command) => command.weight(),
                Self::Cache(command) => command.weight(),
            }
    }

    /// The bodies that come with it, in order.
    pub fn bodies(&self) -> impl Iterator<Item = Body> + '_ {
        let (messages, values, restored): (_, _, &[Body]) = match self {
            Self::Queue(command) => (Some(command.bodies()), None, &[]),
            Self::Cache(command) => (None, Some(command.bodies()), &[]),
            Self::Restore(command) => (None, None, command.bodies()),
            Self::Session(_) | Self::Lock(_) | Self::Expire | Self::Meta(_) | Self::Clock(_) => {
                (None, None, &[])
            }
        };
        let messages = messages.into_iter().flatten();
        let values = values.into_iter().flatten();
        messages.chain(values).chain(restored.iter().copied())
    }
}

impl From<RestoreCommand> for Command {
    fn from(command: RestoreCommand) -> Self {
        Self::Restore(command)
    }
}

impl From<PartialCommand> for Command {
    fn from(command: PartialCommand) -> Self {
        Self::Restore(RestoreCommand::Partial(Box::new(command)))
    }
}

impl From<SessionCommand> for Command {
    fn from(command: SessionCommand) -> Self {
        Self::Session(command)
    }
}

impl From<LockCommand> for Command {
    fn from(command: LockCommand) -> Self {
        Self::Lock(command)
    }
}

impl From<MetaCommand> for Command {
    fn from(command: MetaCommand) -> Self {
        Self::Meta(command)
    }
}

impl From<QueueCommand> for Command {
    fn from(command: QueueCommand) -> Self {
        Self::Queue(command)
    }
}

impl From<CacheCommand> for Command {
    fn from(command: CacheCommand) -> Self {
        Self::Cache(command)
    }
}
