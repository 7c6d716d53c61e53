//! The other nodes: one HTTP/2 connection to each for all shards, one for their heartbeats, which must not wait
//! behind bodies, and one for consumers, which must not hold up anything else when they do not read.
//!
//! Invariant: every message names its addressee (cluster, node, shard), so a reused address can
//! never deliver it to a stranger.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use lockstep_model::{NodeId, ShardId};
use lockstep_proto::raft::v2::{self as pb, peer_service_client::PeerServiceClient};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::{
    net::{
        directory::Directory,
        transport::{self, DialError, Dialer},
    },
    raft::snapshot_pace::Pace,
};

pub mod clocks;
pub mod execute;
pub mod heartbeat;
pub mod liveness;
pub mod replicate;
pub(crate) mod sender;

/// Snapshots sent to a peer at once: one takes a quarter of the connection's window, which leaves
/// room for Raft's messages.
const SNAPSHOTS_AT_ONCE: usize = 1;

/// A client of a peer.
pub type PeerClient = PeerServiceClient<Channel>;

/// All peers.
pub struct Peers {
    /// Theirs, and this node's.
    pub clocks: clocks::Clocks,
    directory: Arc<Directory>,
    dialer: Dialer,
    links: Mutex<HashMap<NodeId, Arc<Peer>>>,
    snapshot_pace: Arc<Pace>,
    stop: CancellationToken,
}

/// One peer.
pub struct Peer {
    /// The node.
    pub node: NodeId,
    address: String,
    client: PeerClient,
    /// On the heartbeats' connection.
    quick_client: PeerClient,
    consumers: Channel,
    /// Whether it answers.
    pub liveness: Arc<liveness::Liveness>,
    /// Heartbeats of all shards, together.
    pub heartbeats: heartbeat::Lane,
    /// Entries of all shards, together.
    pub entries: replicate::Lane,
    /// Requests for shards that it leads.
    pub execute: execute::Lane,
    /// Permits for sending it snapshots.
    pub snapshot_turns: Semaphore,
    stop: CancellationToken,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Makes a client without a [`Peers`], for the time before there is a cluster: whichever of its nodes is there answers.
///
/// # Errors
/// If the address is malformed.
pub fn client(address: &str, dialer: &Dialer) -> Result<PeerClient, DialError> {
    dialer.channel(address, Arc::new(|| None)).map(client_of)
}

fn client_of(channel: Channel) -> PeerClient {
    PeerServiceClient::new(channel)
        .max_decoding_message_size(transport::MAX_PEER_MESSAGE_BYTES)
        .max_encoding_message_size(transport::MAX_PEER_MESSAGE_BYTES)
}

impl Peers {
    /// Starts without links, which are made when first used. `snapshot_pace` limits snapshots to all peers together.
    #[must_use]
    pub fn new(
        directory: Arc<Directory>,
        dialer: Dialer,
        snapshot_pace: Pace,
        stop: CancellationToken,
    ) -> Self {
        Self {
            clocks: clocks::Clocks::new(),
            directory,
            dialer,
            links: Mutex::new(HashMap::new()),
            snapshot_pace: Arc::new(snapshot_pace),
            stop,
        }
    }

    /// The link to a node at this address; a new one if its address has changed, or one of its lanes is no more.
    ///
    /// # Errors
    /// If the address is malformed.
    pub fn get(&self, node: NodeId, address: &str) -> Result<Arc<Peer>, DialError> {
        let mut links = self.links.lock();
        if let Some(peer) = links.get(&node)
            && peer.address == address
            && (!peer.lacks_a_lane() || self.stop.is_cancelled())
        {
            return Ok(Arc::clone(peer));
        }
        if links.get(&node).is_some_and(|peer| peer.lacks_a_lane()) {
            tracing::error!(%node, "a lane to a peer has ended: linking to it anew");
        }
        let client = self.apart(node, address)?;
        let quick_client = self.apart(node, address)?;
        let consumers = self.channel(node, address)?;
        let stop = self.stop.child_token();
        let liveness = Arc::<liveness::Liveness>::default();
        let peer = Arc::new(Peer {
            node,
            address: address.to_owned(),
            heartbeats: heartbeat::Lane::open(
                node,
                quick_client.clone(),
                client.clone(),
                Arc::clone(&liveness),
                stop.clone(),
            ),
            entries: replicate::Lane::new(client.clone(), Arc::clone(&liveness), stop.clone()),
            liveness,
            execute: execute::Lane::open(
                node,
                self.addressee(node, ShardId::META),
                client.clone(),
                stop.clone(),
            ),
            client,
            quick_client,
            consumers,
            snapshot_turns: Semaphore::new(SNAPSHOTS_AT_ONCE),
            stop,
        });
        links.insert(node, Arc::clone(&peer));
        Ok(peer)
    }

    /// A client with a connection of its own.
    ///
    /// # Errors
    /// If the address is malformed.
    pub fn apart(&self, node: NodeId, address: &str) -> Result<PeerClient, DialError> {
        self.channel(node, address).map(client_of)
    }

    /// A connection of its own, for a caller that [frames](crate::net::framing) its messages itself.
    ///
    /// # Errors
    /// If the address is malformed.
    pub fn channel(&self, node: NodeId, address: &str) -> Result<Channel, DialError> {
        let directory = Arc::clone(&self.directory);
        // A node may get another name.
        let name = move || directory.node(node).map(|record| record.name);
        self.dialer.channel(address, Arc::new(name))
    }

    /// How fast snapshots go to all peers together.
    #[must_use]
    pub fn snapshot_pace(&self) -> Arc<Pace> {
        Arc::clone(&self.snapshot_pace)
    }

    /// The addressee of a message to a shard's replica on a node.
    #[must_use]
    pub fn addressee(&self, node: NodeId, shard: ShardId) -> pb::Addressee {
        pb::Addressee {
            cluster_id: Bytes::copy_from_slice(&self.directory.cluster.0),
            node_id: node.0,
            shard: shard.0,
        }
    }
}

impl Peer {
    /// True once a lane has ended, which none does while there is the link: it has panicked.
    fn lacks_a_lane(&self) -> bool {
        self.heartbeats.has_ended() || self.execute.has_ended()
    }

    /// A client on the shared connection.
    #[must_use]
    pub fn client(&self) -> PeerClient {
        self.client.clone()
    }

    /// A client for small calls that must not wait behind bodies.
    #[must_use]
    pub fn quick_client(&self) -> PeerClient {
        self.quick_client.clone()
    }

    /// The connection for the streams of consumers and watches. It opens when the first one needs it.
    #[must_use]
    pub fn consumers(&self) -> Channel {
        self.consumers.clone()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use lockstep_model::{
        ClusterId,
        meta::{ClusterView, Placement, Settings},
    };
    use tokio::task::yield_now;

    use super::*;
    use crate::net::transport::tls::Tls;

    /// Of node 1.
    pub(crate) fn peers() -> Peers {
        let settings = Settings {
            shards: 1,
            lock_shards: 1,
            replication_factor: 1,
            ring_version: 1,
        };
        let view = ClusterView {
            cluster: ClusterId([1; 16]),
            settings,
            nodes: Vec::new(),
            placement: Placement::default(),
            last_node: NodeId(2),
            revision: 1,
            lifecycles: BTreeMap::new(),
            version: lockstep_model::VersionRange::SUPPORTED.min,
        };
        let directory = Arc::new(Directory::new(NodeId(1), view));
        let dialer = Dialer::new(BTreeMap::new(), Tls::OFF);
        Peers::new(directory, dialer, Pace::new(1), CancellationToken::new())
    }

    #[tokio::test]
    async fn a_link_that_lacks_a_lane_is_replaced() {
        let peers = peers();
        let link = || peers.get(NodeId(2), "127.0.0.1:1").unwrap();
        let first = link();
        assert!(Arc::ptr_eq(&first, &link()));
        // As if they had panicked.
        first.stop.cancel();
        while !first.lacks_a_lane() {
            yield_now().await;
        }
        let second = link();
        assert!(!second.lacks_a_lane());
        assert!(Arc::ptr_eq(&second, &link()));
    }
}
