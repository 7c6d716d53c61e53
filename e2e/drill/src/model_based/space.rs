//! Disk and memory come back: much is written and deleted again, and the end is compared with the beginning.
//!
//! Invariant: what is written here is in a queue and a namespace that the reference model never sees.

use std::time::Duration;

use lockstep_harness::{cluster::Cluster, poll::until};
use lockstep_proto::{cache::v1 as cache, queue::v1 as queue};
use rand::Rng as _;

use super::{finding::Stop, nodes::Node};

const NAME: &str = "churn";
const MIB: f64 = 1024.0 * 1024.0;
/// Requests to each service in one churn, of [`ITEMS`] items of [`ITEM_BYTES`]: 24 MiB.
const REQUESTS: usize = 48;
const ITEMS: usize = 64;
const ITEM_BYTES: usize = 8 << 10;
/// Gives the smallest journal segments, so that one churn writes more than a node may keep.
pub(super) const LOG_BUDGET_MIB: u32 = 64;
/// The fixed part that docs/operate/operating.md names, for that budget and three replicas.
const DISK_ALLOWANCE: f64 = 38.0 * MIB;
/// Memtables, buffers, and what the allocator keeps.
const MEMORY_ALLOWANCE: f64 = 96.0 * MIB;
/// How long a node may take to give space back.
const LIMIT: Duration = Duration::from_secs(120);

/// What the node that uses most has, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    disk: f64,
    memory: f64,
}

impl Usage {
    pub(super) async fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut most = Self::default();
        for node in 0..cluster.size() {
            let memory = cluster
                .metrics(node)
                .await?
                .sum("lockstep_memory_used_bytes");
            most.memory = most.memory.max(memory);
            most.disk = most.disk.max(disk(&cluster.data_dir(node)?)? as f64);
        }
        Ok(most)
    }

    /// Deletes all queues and namespaces, and waits until the nodes are near this usage again.
    pub(super) async fn check_return(self, cluster: &Cluster, node: &Node) -> Result<(), Stop> {
        // By name, so the dead-letter queue goes last.
        let queues = node
            .queues()
            .list_queues(queue::ListQueuesRequest::default())
            .await?;
        for queue::Queue { name, .. } in queues.into_inner().queues {
            node.queues()
                .delete_queue(queue::DeleteQueueRequest {
                    name,
                    ..Default::default()
                })
                .await?;
        }
        let namespaces = node
            .cache()
            .list_namespaces(cache::ListNamespacesRequest::default())
            .await?;
        for cache::Namespace { name, .. } in namespaces.into_inner().namespaces {
            node.cache()
                .delete_namespace(cache::DeleteNamespaceRequest {
                    name,
                    ..Default::default()
                })
                .await?;
        }
        let returned = until("disk and memory are back", LIMIT, || async {
            let now = Self::of(cluster).await.map_err(|error| error.to_string())?;
            if now.disk <= self.disk + DISK_ALLOWANCE
                && now.memory <= self.memory + MEMORY_ALLOWANCE
            {
                return Ok(());
            }
            Err(format!("{now:?}, after {self:?} at the start"))
        });
        returned
            .await
            .map_err(|error| Stop::found("disk and memory come back", error.to_string()))
    }
}

fn disk(dir: &std::path::Path) -> anyhow::Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    let mut sum = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let Ok(metadata) = entry.metadata() else {
            continue;
        };
        sum += if metadata.is_dir() {
            disk(&entry.path()).unwrap_or_default()
        } else {
            metadata.blocks() * 512
        };
    }
    Ok(sum)
}

/// Fills a queue and a namespace, and deletes them.
pub(super) async fn churn(node: &Node) -> Result<(), Stop> {
    let name = || NAME.to_owned();
    node.queues()
        .create_queue(queue::CreateQueueRequest {
            name: name(),
            ..Default::default()
        })
        .await?;
    node.cache()
        .create_namespace(cache::CreateNamespaceRequest {
            name: name(),
            ..Default::default()
        })
        .await?;
    let mut data = vec![0; ITEM_BYTES];
    for request in 0..REQUESTS {
        // So that nothing compresses.
        let mut random = || {
            rand::rng().fill_bytes(&mut data);
            bytes::Bytes::copy_from_slice(&data)
        };
        let messages = (0..ITEMS)
            .map(|_| queue::Message {
                data: random(),
                ..Default::default()
            })
            .collect();
        let operations = (0..ITEMS).map(|item| cache::Operation {
            key: format!("{request}-{item}").into(),
            identity: None,
            operation: Some(cache::operation::Operation::Put(cache::Put {
                value: random(),
                ..Default::default()
            })),
            fence: None,
        });
        let puts = cache::ExecuteRequest {
            namespace: name(),
            operations: operations.collect(),
        };
        node.queues()
            .publish(queue::PublishRequest {
                queue: name(),
                messages,
                ..Default::default()
            })
            .await?;
        node.cache().execute(puts).await?;
    }
    node.queues()
        .delete_queue(queue::DeleteQueueRequest {
            name: name(),
            ..Default::default()
        })
        .await?;
    node.cache()
        .delete_namespace(cache::DeleteNamespaceRequest {
            name: name(),
            ..Default::default()
        })
        .await?;
    Ok(())
}
