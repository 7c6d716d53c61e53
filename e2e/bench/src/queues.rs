//! Message queues side by side: Lockstep, JetStream and RabbitMQ, three nodes each.
//!
//! - [`peer`]: a queue service as the load sees it; [`lockstep`], [`jetstream`], [`rabbitmq`].
//! - [`scenario`]: who publishes what; [`workload`]: how, and how it is measured.
//! - [`quantity`]: what is reported, and the picture.
//! - [`bulk`]: many messages of one size, with Lockstep alone; [`backlog`]: what they cost while nobody takes them.
//!
//! Each is driven by its usual Rust client: Lockstep's SDK, `async-nats` and `lapin`.
//!
//! Invariant: every message that was confirmed has to come out again, or the run fails; so no figure is of a
//! service that loses messages.

pub mod backlog;
pub mod bulk;
pub mod jetstream;
pub mod lockstep;
pub mod peer;
pub mod quantity;
pub mod rabbitmq;
pub mod scenario;
pub mod workload;
