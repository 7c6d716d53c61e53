//! What drills, tests and benchmarks share: real nodes, the network between them, and figures.
//!
//! - [`cluster`]: starts, kills, pauses, wipes and asks nodes; [`link`]: cuts the network between them.
//! - [`balancer`]: one address in front of the nodes that are ready.
//! - [`poll`]: waits for a condition; [`console`]: talks to the person in front of the terminal.
//! - [`credentials`]: how clients get into a protected cluster.
//! - [`redis`]: a real Redis, for namespaces that have one behind them.
//! - [`sqs`]: a client for Amazon SQS's protocol.
//! - [`queues`]: producers and consumers, for the demo and the drills; [`channel`]: their connections; [`progress`]:
//!   whether each of them is served.
//! - [`figure`]: how every drill and benchmark reports; [`violation`]: how one fails.
//!
//! Invariant: nothing here is linked into a node or a client: what is tested is what is shipped.

pub mod balancer;
pub mod channel;
pub mod cluster;
pub mod console;
pub mod credentials;
pub mod figure;
pub mod link;
pub mod poll;
pub mod progress;
pub mod queues;
pub mod redis;
mod resolver;
pub mod sqs;
pub mod violation;
