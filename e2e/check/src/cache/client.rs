//! Clients of the cache: each does one thing after the other, and remembers what it was told.

use lockstep_model::{
    Millis, Serial,
    cache::{
        id::{AgentId, CacheValue, CallId, ClientId},
        operation::{Call, Condition, Operation, Ttl},
    },
};

use super::store::Count;

/// What a client does to a key, by the key's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Deed {
    /// Reads it.
    Read(usize),
    /// Adds 1 to it.
    Add(usize),
    /// Sets it to 2 if it is 1.
    Raise(usize),
}

impl Deed {
    /// The key's number.
    #[must_use]
    pub const fn key(self) -> usize {
        match self {
            Self::Read(key) | Self::Add(key) | Self::Raise(key) => key,
        }
    }
}

/// A client: on which node, and what it does there.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The node's number.
    pub node: usize,
    /// In this order.
    pub deeds: &'static [Deed],
}

/// How far a client is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// What it has done.
    pub done: usize,
    /// What it waits for.
    pub wait: Option<Wait>,
}

/// A client waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Wait {
    /// From whom.
    pub agent: AgentId,
    /// How often it has asked before.
    pub repeats: u64,
    /// What the key came to when it first asked: no answer is older.
    pub since: Count,
}

/// What a client asks for.
#[must_use]
pub fn call(client: usize, done: usize, repeats: u64, deed: Deed) -> Call {
    let (client, serial) = (client as u64 + 1, done as u64 + 1);
    Call {
        id: CallId(client * 100 + serial * 10 + repeats),
        client: ClientId(client),
        serial: Serial(serial),
        is_repeat: repeats > 0,
        age: Millis(0),
        patience: Millis(u64::MAX),
        operation: match deed {
            Deed::Read(_) => Operation::Get,
            Deed::Add(_) => Operation::Add {
                by: 1,
                ttl: Ttl::Unchanged,
            },
            Deed::Raise(_) => Operation::Put {
                value: CacheValue::of_number(2),
                ttl: Ttl::Unchanged,
                condition: Condition::Value(CacheValue::of_number(1)),
            },
        },
    }
}
