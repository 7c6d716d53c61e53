//! The memory that the node uses and may use.
//!
//! Invariant: as at the last look; nothing is measured for the metrics.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    metrics::gauge::Gauge,
    registry::{Registry, Unit},
};

use crate::service::context::NodeContext;

/// See the module.
#[derive(Default)]
pub(super) struct Memory {
    used: Gauge<u64, AtomicU64>,
    limit: Gauge<u64, AtomicU64>,
}

impl Memory {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register_with_unit(
            "memory_used",
            "Memory that the process uses for itself",
            Unit::Bytes,
            self.used.clone(),
        );
        registry.register_with_unit(
            "memory_limit",
            "Memory that the process may use; 0: unknown",
            Unit::Bytes,
            self.limit.clone(),
        );
    }

    pub(super) fn look_up(&self, node: Option<&NodeContext>) {
        if let Some(node) = node {
            self.used.set(node.memory.used());
            self.limit.set(node.memory.limit());
        }
    }
}
