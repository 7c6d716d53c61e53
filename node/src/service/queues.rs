//! The queue service.
//!
//! `entry` lists the operations, and `service` has their bodies.
//! `convert` turns wire types into the model's and back. `publish` stores messages,
//! `consumer` gathers a client's deliveries from all partitions, and `partition` serves them where a partition is led.
//! `definitions` knows queues by name, `telling` tells shards of them, and `deletion` has them go; `chores` does what is
//! due, `absent` detaches consumers that have died, `key_reader` reads the keys of long backlogs, and `moves` brings dead
//! letters to their queues. `follow_up` takes the messages that come with acknowledgements, and `outbox` brings them to
//! their queues. `topics` knows which queues get a copy of a message.
//!
//! Invariant: nothing here decides about messages but the model, and nothing changes them but the log.

mod absent;
pub mod attempt;
mod cancel;
mod census;
pub mod chores;
pub mod consumer;
pub mod content;
pub mod convert;
mod create;
pub mod credit;
pub mod dead_letter_counts;
mod dead_letter_maker;
pub mod dead_letter_sources;
mod dead_letters;
mod declare;
pub mod definitions;
pub mod deletion;
pub mod entry;
mod follow_up;
mod key_reader;
pub mod listing;
mod locate;
mod move_backoff;
pub mod move_tasks;
pub mod moves;
mod oldest;
mod outbox;
pub mod partition;
mod peek;
pub mod propagate;
pub mod publish;
mod readable;
pub mod receipt;
pub mod receive;
pub mod restored;
pub mod service;
pub mod settle;
pub mod sqs;
pub mod stream;
pub mod topics;
