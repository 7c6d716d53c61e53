//! Finds what makes a cluster slow or full: the nodes' [records](super::recorder), and the sizes in their shards.
//!
//! Invariants: the node that is asked puts the answer together, and applies the caller's rights. A node that does not answer
//! is named, and fails no call. Nothing is measured while nobody asks.

pub mod entry;
pub mod gather;
mod hottest;
mod largest;
pub mod local;
mod measure;
mod redis;
mod slow;
mod viewer;
