//! Loads that other languages' libraries make, in the programs of `e2e/bench/clients/`.
//!
//! Invariant: a library runs in a process of its own, whose CPU time is reported beside the servers'.

pub(super) mod calls;
pub(super) mod jobs;
pub(super) mod languages;
mod program;
mod system;
