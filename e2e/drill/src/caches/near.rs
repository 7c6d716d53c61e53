//! Near caches for the clients of a drill: one under each node.
//!
//! Invariant: each stays with its node, so it shares whatever happens to that.

use std::sync::Arc;

use lockstep_client::{Cache, Client, ClientConfig};
use lockstep_harness::credentials::client_config;
use tokio::time::timeout;

use super::ANSWER_LIMIT;

/// Bytes of each: room for the hot keys, and so little that those of earlier cycles are evicted.
const CAPACITY: usize = 2 << 10;

/// In the order of the nodes. One that is away at the start has none.
#[derive(Clone, Default)]
pub(super) struct NearCaches(Arc<[Option<Cache>]>);

impl NearCaches {
    pub(super) async fn connect(endpoints: &[String], namespace: &str) -> Self {
        let mut caches = Vec::new();
        for endpoint in endpoints {
            let config = ClientConfig {
                only_endpoints: true,
                ..client_config([endpoint.clone()])
            };
            let client = timeout(ANSWER_LIMIT, Client::connect(config)).await;
            let client = client.ok().and_then(Result::ok);
            caches.push(client.map(|it| it.cache(namespace).with_near_cache(CAPACITY)));
        }
        Self(caches.into())
    }

    pub(super) fn get(&self, at: usize) -> Option<&Cache> {
        self.0.get(at)?.as_ref()
    }

    pub(super) fn hits(&self) -> u64 {
        self.0
            .iter()
            .flatten()
            .map(|cache| cache.near_cache_stats().hits)
            .sum()
    }
}
