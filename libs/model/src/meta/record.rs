//! The records of the meta shard's tables, and their encodings.
//!
//! Invariant: a decoded value is within its bounds, because `check` runs on it.

use std::collections::{BTreeMap, BTreeSet};

pub use crate::types::ring::{MAX_SHARDS, MIN_SHARDS};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, tagged},
    queue::route::QueueShards,
    types::id::{NodeId, ShardId},
};

/// Data shards of a cluster whose founders named no number.
pub const DEFAULT_SHARDS: u32 = 8;
/// Most voters of a shard. Five survive two losses; each further one slows every commit.
pub const MAX_VOTERS: u32 = 5;
/// Most nodes of a cluster: bounds the registry, which every node and every client keeps.
pub const MAX_NODES: usize = 512;
/// Longest node name in bytes: that of a DNS name, because names are host names.
pub const MAX_NODE_NAME_BYTES: usize = 253;
/// Longest address in bytes: a DNS name and a port fit with room to spare.
pub const MAX_ADDRESS_BYTES: usize = 512;
/// Longest zone name in bytes: that of a Kubernetes label value (63), rounded up.
pub const MAX_ZONE_BYTES: usize = 64;
/// Longest machine name in bytes: that of a DNS name, as Kubernetes allows for a Node.
pub const MAX_MACHINE_BYTES: usize = 253;
/// Longest version in bytes: a semantic version with a build's name fits.
pub const MAX_VERSION_BYTES: usize = 64;

/// What is fixed when a cluster is founded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Data shards, [`MIN_SHARDS`]..=[`MAX_SHARDS`]; their ids are 1..=`shards`.
    pub shards: u32,
    /// Locks and sessions live in data shards 1..=`lock_shards`.
    pub lock_shards: u32,
    /// Replicas of each data shard: 1, 3 or 5.
    pub replication_factor: u32,
    /// How keys and queues are mapped to shards: one of the versions in [`crate::types::ring`].
    pub ring_version: u32,
}

/// A node as the registry knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    /// Its id, never 0.
    pub node: NodeId,
    /// Its name, 1..=[`MAX_NODE_NAME_BYTES`] bytes. No identity: another node may take it over.
    pub name: String,
    /// Where clients reach it: `host:port`, 1..=[`MAX_ADDRESS_BYTES`] bytes.
    pub client_address: String,
    /// Where peers reach it: `host:port`, 1..=[`MAX_ADDRESS_BYTES`] bytes.
    pub peer_address: String,
    /// Its failure domain, at most [`MAX_ZONE_BYTES`] bytes. Empty: a domain of its own.
    pub zone: String,
    /// The version that it runs, at most [`MAX_VERSION_BYTES`] bytes.
    pub version: String,
}

/// What a node should become.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lifecycle {
    /// It is not expected back; its replicas are replaced first.
    Lost,
    /// It still serves, but is being emptied.
    Draining,
    /// It holds its share.
    #[default]
    Active,
}

/// Which nodes hold which shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Grows with every change; 1 when founded.
    pub revision: u64,
    /// Every shard, the meta shard included, with its 1..=[`MAX_VOTERS`] voters, all distinct.
    pub shards: BTreeMap<ShardId, Vec<NodeId>>,
    /// The nodes that have, or will get, a replica without a vote; only shards that have any.
    pub learners: BTreeMap<ShardId, Vec<NodeId>>,
}

/// Where the replicas belong while these nodes are the active ones.
///
/// It is stored because the way to it leads through placements from which a new computation might choose another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The nodes, each with its zone; or, if some share a machine, with numbers that stand for its zone and machine.
    pub nodes: BTreeMap<NodeId, String>,
    /// The voters of each shard, all among these nodes.
    pub shards: BTreeMap<ShardId, BTreeSet<NodeId>>,
}

impl Layout {
    fn check(&self) -> Result<(), DecodeError> {
        check_bounds(
            "the number of nodes",
            self.nodes.len() as u64,
            0,
            MAX_NODES as u64,
        )?;
        for zone in self.nodes.values() {
            check_length("a zone", zone, 0, MAX_ZONE_BYTES)?;
        }
        for (shard, voters) in &self.shards {
            check_bounds("a shard id", u64::from(shard.0), 0, u64::from(MAX_SHARDS))?;
            let count = voters.len() as u64;
            check_bounds(
                "the number of a shard's voters",
                count,
                1,
                u64::from(MAX_VOTERS),
            )?;
            if !voters.iter().all(|node| self.nodes.contains_key(node)) {
                return Err(DecodeError::Inconsistent {
                    what: "a voter is not among the nodes of its layout",
                });
            }
        }
        Ok(())
    }
}

fields!(Layout { nodes, shards } check Self::check);

impl Settings {
    /// What decides the shards of queues.
    #[must_use]
    pub const fn queue_shards(&self) -> QueueShards {
        QueueShards {
            count: self.shards,
            ring_version: self.ring_version,
        }
    }

    /// Checks the bounds.
    ///
    /// # Errors
    /// As decoding it would.
    pub fn check(&self) -> Result<(), DecodeError> {
        check_bounds(
            "the number of shards",
            u64::from(self.shards),
            u64::from(MIN_SHARDS),
            u64::from(MAX_SHARDS),
        )?;
        let (lock_shards, most) = (self.lock_shards.into(), self.shards.into());
        check_bounds("the number of lock shards", lock_shards, 1, most)?;
        match self.replication_factor {
            1 | 3 | 5 => Ok(()),
            _ => Err(DecodeError::Inconsistent {
                what: "the replication factor is not 1, 3 or 5",
            }),
        }
    }
}

impl NodeRecord {
    /// Checks the bounds.
    ///
    /// # Errors
    /// As decoding it would.
    pub fn check(&self) -> Result<(), DecodeError> {
        check_bounds("a node id", self.node.0, 1, u64::MAX)?;
        self.check_description()
    }

    /// Checks all but the id.
    ///
    /// # Errors
    /// As decoding it would.
    pub fn check_description(&self) -> Result<(), DecodeError> {
        check_length("a node's name", &self.name, 1, MAX_NODE_NAME_BYTES)?;
        check_length(
            "a client address",
            &self.client_address,
            1,
            MAX_ADDRESS_BYTES,
        )?;
        check_length("a peer address", &self.peer_address, 1, MAX_ADDRESS_BYTES)?;
        check_length("a zone", &self.zone, 0, MAX_ZONE_BYTES)?;
        check_length("a version", &self.version, 0, MAX_VERSION_BYTES)
    }
}

impl Placement {
    /// The nodes that hold a shard, voters first.
    pub fn holders(&self, shard: ShardId) -> impl Iterator<Item = NodeId> + '_ {
        let voters = self.shards.get(&shard).into_iter().flatten();
        let learners = self.learners.get(&shard).into_iter().flatten();
        voters.chain(learners).copied()
    }

    /// How many replicas a node has or will get.
    #[must_use]
    pub fn replicas_on(&self, node: NodeId) -> usize {
        let all = self.shards.values().chain(self.learners.values());
        all.flatten().filter(|holder| **holder == node).count()
    }

    /// Checks the bounds.
    ///
    /// # Errors
    /// As decoding it would.
    pub fn check(&self) -> Result<(), DecodeError> {
        for (shard, learners) in &self.learners {
            check_bounds(
                "the number of a shard's learners",
                learners.len() as u64,
                1,
                u64::from(MAX_VOTERS),
            )?;
            if !self.shards.contains_key(shard) {
                return Err(DecodeError::Inconsistent {
                    what: "a shard has learners and no voters",
                });
            }
            let mut holders: Vec<_> = self.holders(*shard).collect();
            holders.sort_unstable();
            if !holders.is_sorted_by(|before, after| before < after) {
                return Err(DecodeError::Inconsistent {
                    what: "a node holds a shard twice",
                });
            }
        }
        for (shard, voters) in &self.shards {
            check_bounds("a shard id", u64::from(shard.0), 0, u64::from(MAX_SHARDS))?;
            check_bounds(
                "the number of a shard's voters",
                voters.len() as u64,
                1,
                u64::from(MAX_VOTERS),
            )?;
            if voters.contains(&NodeId(0)) {
                return Err(DecodeError::Inconsistent {
                    what: "node 0 is a voter",
                });
            }
            if voters.iter().collect::<BTreeSet<_>>().len() < voters.len() {
                return Err(DecodeError::Inconsistent {
                    what: "a node is twice a voter of one shard",
                });
            }
        }
        Ok(())
    }
}

pub(super) fn check_machine(machine: &str) -> Result<(), DecodeError> {
    check_length("a machine's name", machine, 1, MAX_MACHINE_BYTES)
}

fn check_length(what: &'static str, text: &str, min: usize, max: usize) -> Result<(), DecodeError> {
    check_bounds(what, text.len() as u64, min as u64, max as u64)
}

/// Announces `lock_shards`, in the place of the number of shards. Older releases refuse it, so none can look for a lock
/// in the wrong shard.
const LOCK_SHARDS_FOLLOW: u32 = 0;

impl Encode for Settings {
    fn encode_into(&self, out: &mut dyn Sink) {
        if self.lock_shards != self.shards {
            LOCK_SHARDS_FOLLOW.encode_into(out);
            self.lock_shards.encode_into(out);
        }
        self.shards.encode_into(out);
        self.replication_factor.encode_into(out);
        self.ring_version.encode_into(out);
    }
}

impl Decode for Settings {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let first = u32::decode_from(input)?;
        let (lock_shards, shards) = match first {
            LOCK_SHARDS_FOLLOW => (u32::decode_from(input)?, u32::decode_from(input)?),
            shards => (shards, shards),
        };
        if first == LOCK_SHARDS_FOLLOW && lock_shards == shards {
            return Err(DecodeError::Inconsistent {
                what: "the number of lock shards is written although all shards keep locks",
            });
        }
        let settings = Self {
            shards,
            lock_shards,
            replication_factor: Decode::decode_from(input)?,
            ring_version: Decode::decode_from(input)?,
        };
        settings.check()?;
        Ok(settings)
    }
}

impl NodeRecord {
    /// The encoding of all but the id.
    pub(crate) fn encode_description_into(&self, out: &mut dyn Sink) {
        self.name.encode_into(out);
        self.client_address.encode_into(out);
        self.peer_address.encode_into(out);
        self.zone.encode_into(out);
        self.version.encode_into(out);
    }

    /// Reads what [`Self::encode_description_into`] wrote.
    pub(crate) fn decode_description_from(
        node: NodeId,
        input: &mut Reader<'_>,
    ) -> Result<Self, DecodeError> {
        let record = Self {
            node,
            name: Decode::decode_from(input)?,
            client_address: Decode::decode_from(input)?,
            peer_address: Decode::decode_from(input)?,
            zone: Decode::decode_from(input)?,
            version: Decode::decode_from(input)?,
        };
        record.check_description()?;
        Ok(record)
    }
}

impl Encode for NodeRecord {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.node.encode_into(out);
        self.encode_description_into(out);
    }
}

impl Decode for NodeRecord {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let node = Decode::decode_from(input)?;
        let record = Self::decode_description_from(node, input)?;
        record.check()?;
        Ok(record)
    }
}

tagged!(Lifecycle, "lifecycle", {
    1 => Active,
    2 => Draining,
    3 => Lost,
});

fields!(Placement { revision, shards, learners } check Self::check);
