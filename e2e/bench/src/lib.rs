//! Measures locks, queues and caches on real processes on this machine, side by side with other systems.
//!
//! - [`table`]: the headline figures and their goals, from the workloads below.
//! - [`peer`]: what is measured; [`scenario`]: what its clients want; [`workload`]: how they ask for
//!   it; [`mod@bench`]: in which order and how often.
//! - [`herd`]: what it costs to release one lock that ten thousand wait for.
//! - [`queues`] and [`cache`]: the same of message queues and of caches.
//! - [`redis_port`]: the Redis port beside Redis, under `redis-benchmark`.
//! - [`state`]: what it costs to keep much, with Lockstep alone.
//! - [`load`]: how the clients of every benchmark are run and timed.
//! - [`sqs`]: what Amazon SQS's protocol costs.
//! - [`servers`]: the processes of other systems. `resp`: Redis's protocol and servers.
//! - [`usage`] and [`counters`]: the cost, as the system and the servers themselves count it.
//! - [`program`]: how a benchmark ends. [`quantity`]: what is reported of a run; [`report`]: the table and the figures; [`picture`].
//!
//! Invariant: every peer gets the same load from the same code, in a process apart from the
//! servers; and the data behind each figure is kept beside it.

pub mod bench;
pub mod cache;
pub mod counters;
pub mod herd;
pub mod load;
pub mod peer;
pub mod picture;
pub mod program;
pub mod quantity;
pub mod queues;
pub mod redis_port;
pub mod report;
mod resp;
pub mod scenario;
pub mod scrape;
pub mod servers;
pub mod sqs;
pub mod state;
pub mod table;
pub mod usage;
pub mod workload;
