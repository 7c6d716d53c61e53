//! The encoding of the meta shard's commands.
//!
//! Invariant: a tag keeps its meaning for ever, and what is decoded is within its bounds.

use super::MetaCommand;
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, bounded_list, check_bounds, put},
    meta::{
        record::{MAX_NODES, MAX_VOTERS, NodeRecord},
        register::MAX_MANAGER_BYTES,
    },
    queue::Definition,
    types::{cluster_version::ClusterVersion, id::NodeId},
};

mod tag {
    pub(super) const FOUND: u8 = 1;
    pub(super) const DESCRIBE_NODE: u8 = 2;
    pub(super) const JOIN_NODE: u8 = 3;
    pub(super) const SET_LIFECYCLE: u8 = 4;
    pub(super) const REMOVE_NODE: u8 = 5;
    pub(super) const SET_REPLICAS: u8 = 6;
    pub(super) const DEFINE_QUEUE: u8 = 7;
    pub(super) const DELETE_QUEUE: u8 = 8;
    pub(super) const QUEUE_TOLD: u8 = 9;
    pub(super) const DEFINE_NAMESPACE: u8 = 10;
    pub(super) const DELETE_NAMESPACE: u8 = 11;
    pub(super) const NAMESPACE_TOLD: u8 = 12;
    pub(super) const CLOSE_QUEUE: u8 = 13;
    pub(super) const CONCLUDE_QUEUE: u8 = 14;
    pub(super) const ACCOUNTS: u8 = 15;
    pub(super) const FOUND_AT_VERSION: u8 = 16;
    pub(super) const RAISE_VERSION: u8 = 17;
    pub(super) const TOPICS: u8 = 100;
}

impl Encode for MetaCommand {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Found {
                cluster,
                settings,
                nodes,
                placement,
                version,
            } => put_found(out, *version, [cluster, settings, nodes, placement]),
            Self::RaiseVersion { version, prepared } => {
                put(out, tag::RAISE_VERSION, &[version, prepared]);
            }
            Self::Accounts(change) => put(out, tag::ACCOUNTS, &[change]),
            Self::Topics(change) => put(out, tag::TOPICS, &[change]),
            Self::DescribeNode { node } => put(out, tag::DESCRIBE_NODE, &[node]),
            Self::JoinNode { node, nonce } => {
                out.push(tag::JOIN_NODE);
                node.encode_description_into(out);
                nonce.encode_into(out);
            }
            Self::SetLifecycle {
                node,
                lifecycle,
                expected,
            } => put(out, tag::SET_LIFECYCLE, &[node, lifecycle, expected]),
            Self::RemoveNode { node, expected } => put(out, tag::REMOVE_NODE, &[node, expected]),
            Self::SetReplicas {
                shard,
                voters,
                learners,
                as_of,
            } => put(out, tag::SET_REPLICAS, &[shard, voters, learners, as_of]),
            Self::DefineQueue {
                name,
                manager,
                definition,
                expected,
            } => {
                let fields: [&dyn Encode; 4] = [name, manager, definition, expected];
                put(out, tag::DEFINE_QUEUE, &fields);
            }
            Self::DeleteQueue { queue, manager } => {
                put(out, tag::DELETE_QUEUE, &[queue, manager]);
            }
            Self::CloseQueue { queue, manager } => put(out, tag::CLOSE_QUEUE, &[queue, manager]),
            Self::ConcludeQueue {
                queue,
                closed_by,
                is_empty,
            } => put(out, tag::CONCLUDE_QUEUE, &[queue, closed_by, is_empty]),
            Self::QueueTold { queue, revision } => put(out, tag::QUEUE_TOLD, &[queue, revision]),
            Self::DefineNamespace {
                name,
                manager,
                definition,
                expected,
            } => put(
                out,
                tag::DEFINE_NAMESPACE,
                &[name, manager, definition, expected],
            ),
            Self::DeleteNamespace { namespace, manager } => {
                put(out, tag::DELETE_NAMESPACE, &[namespace, manager]);
            }
            Self::NamespaceTold {
                namespace,
                revision,
            } => put(out, tag::NAMESPACE_TOLD, &[namespace, revision]),
        }
    }
}

fn put_found(out: &mut dyn Sink, version: ClusterVersion, plan: [&dyn Encode; 4]) {
    if version == ClusterVersion::V2 {
        put(out, tag::FOUND, &plan);
    } else {
        put(out, tag::FOUND_AT_VERSION, &plan);
        version.encode_into(out);
    }
}

impl Decode for MetaCommand {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.byte()? {
            tag @ (tag::FOUND | tag::FOUND_AT_VERSION) => Self::Found {
                cluster: Decode::decode_from(input)?,
                settings: Decode::decode_from(input)?,
                nodes: Decode::decode_from(input)?,
                placement: Decode::decode_from(input)?,
                version: match tag {
                    tag::FOUND => ClusterVersion::V2,
                    _ => Decode::decode_from(input)?,
                },
            },
            tag::RAISE_VERSION => Self::RaiseVersion {
                version: Decode::decode_from(input)?,
                prepared: bounded_list(input, "number of nodes", 0, MAX_NODES)?,
            },
            tag::DESCRIBE_NODE => Self::DescribeNode {
                node: Decode::decode_from(input)?,
            },
            tag::JOIN_NODE => Self::JoinNode {
                node: NodeRecord::decode_description_from(NodeId(0), input)?,
                nonce: Decode::decode_from(input)?,
            },
            tag::SET_LIFECYCLE => Self::SetLifecycle {
                node: Decode::decode_from(input)?,
                lifecycle: Decode::decode_from(input)?,
                expected: Decode::decode_from(input)?,
            },
            tag::REMOVE_NODE => Self::RemoveNode {
                node: Decode::decode_from(input)?,
                expected: Decode::decode_from(input)?,
            },
            tag::SET_REPLICAS => Self::SetReplicas {
                shard: Decode::decode_from(input)?,
                voters: bounded_list(input, "number of voters", 1, MAX_VOTERS as usize)?,
                learners: bounded_list(input, "number of learners", 0, MAX_VOTERS as usize)?,
                as_of: Decode::decode_from(input)?,
            },
            tag::ACCOUNTS => Self::Accounts(Decode::decode_from(input)?),
            tag::TOPICS => Self::Topics(Decode::decode_from(input)?),
            tag => decode_defined(tag, input)?,
        })
    }
}

/// Those about what is defined by name.
fn decode_defined(tag: u8, input: &mut Reader<'_>) -> Result<MetaCommand, DecodeError> {
    Ok(match tag {
        tag::DEFINE_QUEUE => MetaCommand::DefineQueue {
            name: Decode::decode_from(input)?,
            manager: decode_manager(input)?,
            definition: decode_definition(input)?,
            expected: Decode::decode_from(input)?,
        },
        tag::DELETE_QUEUE => MetaCommand::DeleteQueue {
            queue: Decode::decode_from(input)?,
            manager: decode_manager(input)?,
        },
        tag::CLOSE_QUEUE => MetaCommand::CloseQueue {
            queue: Decode::decode_from(input)?,
            manager: decode_manager(input)?,
        },
        tag::CONCLUDE_QUEUE => MetaCommand::ConcludeQueue {
            queue: Decode::decode_from(input)?,
            closed_by: Decode::decode_from(input)?,
            is_empty: Decode::decode_from(input)?,
        },
        tag::QUEUE_TOLD => MetaCommand::QueueTold {
            queue: Decode::decode_from(input)?,
            revision: Decode::decode_from(input)?,
        },
        tag::DEFINE_NAMESPACE => MetaCommand::DefineNamespace {
            name: Decode::decode_from(input)?,
            manager: decode_manager(input)?,
            definition: Decode::decode_from(input)?,
            expected: Decode::decode_from(input)?,
        },
        tag::DELETE_NAMESPACE => MetaCommand::DeleteNamespace {
            namespace: Decode::decode_from(input)?,
            manager: decode_manager(input)?,
        },
        tag::NAMESPACE_TOLD => MetaCommand::NamespaceTold {
            namespace: Decode::decode_from(input)?,
            revision: Decode::decode_from(input)?,
        },
        tag => {
            return Err(DecodeError::UnknownTag {
                what: "meta command",
                tag,
            });
        }
    })
}

fn decode_manager(input: &mut Reader<'_>) -> Result<String, DecodeError> {
    let manager = String::decode_from(input)?;
    let (len, most) = (manager.len() as u64, MAX_MANAGER_BYTES as u64);
    check_bounds("length of a manager's name", len, 0, most)?;
    Ok(manager)
}

fn decode_definition(input: &mut Reader<'_>) -> Result<Definition, DecodeError> {
    let definition = Definition::decode_from(input)?;
    if definition.hosted.is_empty() {
        Ok(definition)
    } else {
        Err(DecodeError::Inconsistent {
            what: "a queue's definition names one shard's partitions",
        })
    }
}
