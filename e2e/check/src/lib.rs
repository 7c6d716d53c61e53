//! Model check: every order of events of small clusters, with the very code that serves.
//!
//! A [`Cluster`](locks::cluster::Cluster) is a few shards ([`lockstep_model::Machine`]), the clients'
//! sessions, and what the nodes do around the shards: attaching sessions where they are used,
//! releasing ended ones everywhere, and looking for deadlocks. stateright explores all states that a
//! [`Scenario`](locks::scenario::Scenario) can get into, and judges each by the [properties](locks::property).
//!
//! What the check takes for granted: a shard's log. A command is applied once for each time that it
//! is delivered, to one state, and a new leader has all that was applied; Raft has its own tests. What
//! becomes of a log whose voter is removed and comes back is checked apart, in small ([`group`]).
//! Queues ([`queue`]), the cache ([`cache`]), its receipts ([`cache::receipts`]), near caches ([`near`]) and
//! read leases ([`read_lease`]) have models of their own.
//!
//! What the check leaves to chance, that is, explores in full:
//! - **The network** never forgets. A command that was sent can be applied at any later time, any
//!   number of times, or never. So messages are reordered, duplicated and lost without bound, and
//!   every repetition by a router, a client or the releasing side is among them.
//! - **Time** jumps, and the leaders' clocks differ by as much as is documented.
//! - **Sessions** expire at any moment; waits are cancelled at any moment.
//! - **Clients** do several things at once, and give requests up without knowing how far they came.
//! - **Leaders** change. The new one restores the state from its bytes, a walk in search of
//!   deadlocks may be lost with the old one, and the deposed one goes on answering from what it knew.
//! - **Walks** begin at any moment, at two nodes at once; of their questions each is answered or
//!   times out on its own, and those of the first pass by a deposed leader too.
//!
//! Invariant: the harness judges by what clients were told and by its own view of who waits for
//! whom, not by the model's opinion of itself. [`Bug`](locks::bug::Bug)s that are planted on purpose show
//! that it would notice.

pub mod cache;
pub mod group;
pub mod locks;
pub mod near;
pub mod piece;
pub mod queue;
pub mod read_lease;
pub mod run;
