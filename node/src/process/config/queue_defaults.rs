//! What a queue gets for the settings that it leaves open.
//!
//! Invariant: defaults are resolved when a definition is made. The log holds whole definitions, so nodes whose defaults
//! differ, as during a roll, still agree on every queue.

use lockstep_model::Millis;

/// For queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueDefaults {
    /// How many partitions a queue has.
    pub partitions: u32,
    /// How long a delivery is leased.
    pub visibility: Millis,
    /// How often a message is tried.
    pub max_deliveries: u32,
    /// The largest message, in bytes. No queue may ask for more.
    pub max_message_bytes: u32,
}
