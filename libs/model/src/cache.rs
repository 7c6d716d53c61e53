//! The cache: lines at the agents, kept coherent by the home of each shard, and the replicated memory
//! behind them.
//!
//! Invariants: at any time a key has one writer or many readers; whoever reads sees the latest value that
//! anybody was told of; and a write that was acknowledged is there as long as a majority is.
//!
//! # Who does what
//! An *agent* is a node's cache controller: a [`line::Line`] for each key that it has, and a
//! [`lease::Link`] to each home. The *home* of a shard's keys is the node that leads the shard: it
//! remembers who has which line ([`home::Home`]), and has what owners write committed to the shard's log.
//! The *memory* is the state that the log leads to. An agent lends copies of its lines to near caches in
//! clients ([`lender::Lender`]). A follower reads its own replica under a [`read_lease`].
//!
//! # Protocol
//! MESI, in which the home does one operation of a key at a time (as in the home-serialized protocols of
//! Sorin, Hill and Wood, *A Primer on Memory Consistency and Cache Coherence*). Whoever wants a line asks,
//! and has nothing of it from then on. The home recalls it from those in the way, waits until each has
//! yielded or its lease is over, and until what was proposed for the key is committed; then it grants, and
//! waits for the confirmation. So a recall carries no data, no message needs to be in order, and none is
//! sent twice.
//!
//! A transaction *reserves* its keys at the home, which recalls their lines as for a writer and grants none until the
//! reservation ends. Meanwhile programs run on a [`view::View`] of the keys, and one command commits their writes.
//!
//! # What a server does
//! It keeps the lines in any map, and evicts any that is not busy. An operation is answered by
//! [`line::Line::hit`], or goes into [`line::Line::step`], with a time that was read after it came; the effects are
//! answers and messages. One [`lease::Link`] for each home is renewed every [`lease::RENEWAL`], closed when the
//! connection is lost, and told of each new term; after a change, lines that are busy are told.
//!
//! The leader of a shard makes a [`home::Home`] once all entries of earlier terms are applied. It hands over what
//! agents send, what was applied, how long a majority has confirmed it, and a tick every now and then. For a grant
//! it reads the value from the memory; a proposal it repeats until it is applied.
//!
//! # Failures
//! A lost message, a lost connection, a lease that ran out and another home are one case to an agent: its
//! next lease. Nothing that was granted before is used any more; copies stay, and their homes confirm them
//! by version; writes that were not answered are done again, once ([`content::Answers`]).

pub mod collection;
pub mod content;
pub mod flush;
pub mod home;
pub mod id;
pub mod lease;
pub mod lender;
pub mod line;
pub mod lru;
pub mod message;
pub mod operation;
pub mod patches;
pub mod quota;
pub mod read_lease;
pub mod store;
pub mod view;

pub use store::{CacheAnswer, CacheCommand, CacheQuery, CacheRefusal, CacheReply, CacheStore};
