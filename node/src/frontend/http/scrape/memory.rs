//! The memory that the node uses and may use.
//!
//! Invariant: as at the last look; nothing is measured for the metrics.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use crate::service::context::NodeContext;

/// See the module.
#[derive(Default)]
pub(super) struct MemoryGauges {
    used: Gauge<u64, AtomicU64>,
    live: Gauge<u64, AtomicU64>,
    limit: Gauge<u64, AtomicU64>,
    soft_limit: Gauge<u64, AtomicU64>,
    users: Family<[(&'static str, String); 2], Gauge<u64, AtomicU64>>,
    quotas: Family<[(&'static str, String); 1], Gauge<u64, AtomicU64>>,
    quotas_used: Family<[(&'static str, String); 1], Gauge<u64, AtomicU64>>,
    buffers_used: Gauge<u64, AtomicU64>,
    buffers_capacity: Gauge<u64, AtomicU64>,
    buffers_waiting: Gauge<u64, AtomicU64>,
    permits: Family<[(&'static str, &'static str); 1], Gauge<u64, AtomicU64>>,
}

impl MemoryGauges {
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
        registry.register_with_unit(
            "memory_live",
            "Memory that the node's data takes, which counts against the soft and the hard limit",
            Unit::Bytes,
            self.live.clone(),
        );
        registry.register_with_unit(
            "memory_soft_limit",
            "With so much data, the node refuses writes to large queues and namespaces; 0: unknown",
            Unit::Bytes,
            self.soft_limit.clone(),
        );
        registry.register_with_unit(
            "memory_largest_user",
            "Estimated memory of the largest queues, namespaces and tenants, and of locks",
            Unit::Bytes,
            self.users.clone(),
        );
        registry.register_with_unit(
            "tenant_memory_quota",
            "Memory that a tenant may take",
            Unit::Bytes,
            self.quotas.clone(),
        );
        registry.register_with_unit(
            "tenant_memory_used",
            "Estimated memory of a tenant that has a quota, in all shards",
            Unit::Bytes,
            self.quotas_used.clone(),
        );
        registry.register_with_unit(
            "buffers_used",
            "Memory that is charged for clients' requests, replies and waiting messages",
            Unit::Bytes,
            self.buffers_used.clone(),
        );
        registry.register_with_unit(
            "buffers_capacity",
            "Size of the pool for clients' buffers",
            Unit::Bytes,
            self.buffers_capacity.clone(),
        );
        registry.register(
            "buffers_waiting",
            "Requests that wait for room in that pool",
            self.buffers_waiting.clone(),
        );
        registry.register_with_unit(
            "memory_clients",
            "Estimated memory of what clients keep open, such as connections and subscriptions",
            Unit::Bytes,
            self.permits.clone(),
        );
    }

    pub(super) fn look_up(&self, node: Option<&NodeContext>) {
        if let Some(node) = node {
            self.used.set(node.memory.resident());
            self.limit.set(node.memory.limit());
            self.soft_limit.set(node.memory.soft_limit());
            self.live.set(node.memory.counted());
            self.users.clear();
            let largest = node.memory.users().largest.clone();
            for user in largest {
                let labels = [("kind", user.kind.to_owned()), ("name", user.name)];
                self.users.get_or_create(&labels).set(user.bytes);
            }
            self.quotas.clear();
            self.quotas_used.clear();
            for quota in node.memory.users().quotas.values() {
                let labels = [("tenant", quota.tenant.to_string())];
                self.quotas.get_or_create(&labels).set(quota.quota);
                self.quotas_used.get_or_create(&labels).set(quota.used);
            }
            let buffers = node.memory.buffers();
            self.buffers_used.set(buffers.used() as u64);
            self.buffers_capacity.set(buffers.capacity() as u64);
            self.buffers_waiting.set(buffers.waiting() as u64);
            for (kind, bytes) in node.memory.permits() {
                self.permits
                    .get_or_create(&[("kind", kind)])
                    .set(bytes as u64);
            }
        }
    }
}
