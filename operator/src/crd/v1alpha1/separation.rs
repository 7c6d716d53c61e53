//! How strictly the pods of a `SyncCluster` are kept apart.
//!
//! Invariant: no value lets pods share a zone or a machine without need.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How strictly pods are kept apart.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Separation {
    /// Pods share a zone or a machine only if they have to.
    #[default]
    Preferred,
    /// No two pods share a machine.
    Machines,
    /// No two pods share a machine, and they are spread evenly over at least three zones.
    Zones,
}
