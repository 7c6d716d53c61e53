//! What can happen next.

use std::{fmt, sync::Arc};

use lockstep_model::cache::{home::Proposal, message::ToHome};

use super::world::Message;

/// Something that happens. Nodes, clients and keys are named by their numbers, from 0.
#[derive(Clone, PartialEq, Eq)]
pub enum Action {
    /// A client does what is next in its plan.
    Begin(usize),
    /// A client has no answer, and asks another node.
    Repeat(usize),
    /// A message arrives. True if it may come once more.
    Deliver(Arc<Message>, bool),
    /// What the home has proposed is applied. True if its node does not notice, and proposes it again.
    Apply(Arc<Proposal>, bool),
    /// An agent renews its lease at the home that it knows.
    Renew(usize),
    /// An agent hears of another home, and asks for its lease there.
    Join(usize),
    /// An agent loses its connection with its home.
    Cut(usize),
    /// A node dies, and comes back with nothing.
    Crash(usize),
    /// Another node leads. True if what was proposed before came through.
    Elect(bool),
    /// An agent sends what it has acknowledged.
    Flush(usize),
    /// An agent needs the room of a line.
    Evict(usize, usize),
    /// The value of a key is due.
    Expire(usize),
    /// The home's node begins a transaction that adds 1 to every key.
    Reserve,
    /// The oldest transaction that was proposed is applied. True if it is lost on its way to the log instead.
    Commit(bool),
    /// Time passes.
    Pass,
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let and = |is_so: &bool, what: &'static str| if *is_so { what } else { "" };
        match self {
            Self::Begin(client) => write!(f, "client {client} begins its next operation"),
            Self::Repeat(client) => write!(f, "client {client} asks again, elsewhere"),
            Self::Deliver(message, again) => {
                write!(
                    f,
                    "{message:?} arrives{}",
                    and(again, ", and may come again")
                )
            }
            Self::Apply(proposal, again) => {
                write!(f, "{proposal:?} is applied{}", and(again, ", unnoticed"))
            }
            Self::Renew(node) => write!(f, "agent {node} renews its lease"),
            Self::Join(node) => write!(f, "agent {node} hears of the new home"),
            Self::Cut(node) => write!(f, "agent {node} loses its connection"),
            Self::Crash(node) => write!(f, "node {node} dies and comes back"),
            Self::Elect(comes_through) => {
                let what = if *comes_through { "committed" } else { "lost" };
                write!(f, "another home begins; what was proposed is {what}")
            }
            Self::Flush(node) => write!(f, "agent {node} sends what it has acknowledged"),
            Self::Evict(node, key) => write!(f, "agent {node} evicts key {key}"),
            Self::Expire(key) => write!(f, "the value of key {key} is due"),
            Self::Reserve => f.write_str("a transaction asks for its keys"),
            Self::Commit(false) => f.write_str("the oldest transaction is applied"),
            Self::Commit(true) => f.write_str("the oldest transaction is lost"),
            Self::Pass => f.write_str("time passes"),
        }
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ToHome {
                term,
                from,
                lease,
                message,
            } => {
                write!(f, "from agent {from}, lease {lease}, to home {term}: ")?;
                match message {
                    ToHome::Renew(renewal, claims) => write!(f, "{renewal:?}, claims {claims:?}"),
                    ToHome::Line(key, message) => write!(f, "{key:?} {message:?}"),
                }
            }
            Self::ToAgent {
                term,
                to,
                lease,
                message,
            } => write!(
                f,
                "from home {term} to agent {to}, lease {lease}: {message:?}"
            ),
        }
    }
}
