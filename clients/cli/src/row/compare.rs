//! The result of `shard compare` as JSON.

use serde::Serialize;

/// `shard compare`.
#[derive(Debug, Serialize)]
pub(crate) struct ComparedReplicas {
    pub(crate) replicas: Vec<ComparedReplica>,
}

/// One replica of `shard compare`.
#[derive(Debug, Serialize)]
pub(crate) struct ComparedReplica {
    pub(crate) shard: u32,
    pub(crate) index: u64,
    pub(crate) node: u64,
    /// `agrees`, `diverged`, `undecided` or `not_compared`.
    pub(crate) state: &'static str,
    /// Why it was not compared.
    pub(crate) problem: Option<String>,
}
