//! The encoding of the meta shard's commands.
//!
//! Invariant: a tag keeps its meaning for ever, and what is decoded is within its bounds.

use super::MetaCommand;
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, check_bounds, count_within, tagged},
    meta::{
        record::{MAX_NODES, MAX_VOTERS, NodeRecord, check_machine},
        register::MAX_MANAGER_BYTES,
    },
    queue::Definition,
    types::{cluster_version::ClusterVersion, id::NodeId},
};

tagged!(MetaCommand, "meta command", {
    1 => Found { cluster, settings, nodes, placement; version: ClusterVersion::V2 },
    2 => DescribeNode { node },
    3 => JoinNode { node: decode_joining => NodeRecord::encode_description_into, nonce },
    4 => SetLifecycle { node, lifecycle, expected },
    5 => RemoveNode { node, expected },
    6 => SetReplicas {
        shard,
        voters: count_within("number of voters", 1..=MAX_VOTERS as usize),
        learners: count_within("number of learners", 0..=MAX_VOTERS as usize),
        as_of,
    },
    7 => DefineQueue { name, manager: decode_manager, definition: decode_definition, expected },
    8 => DeleteQueue { queue, manager: decode_manager },
    9 => QueueTold { queue, revision },
    10 => DefineNamespace { name, manager: decode_manager, definition, expected },
    11 => DeleteNamespace { namespace, manager: decode_manager },
    12 => NamespaceTold { namespace, revision },
    13 => CloseQueue { queue, manager: decode_manager },
    14 => ConcludeQueue { queue, closed_by, is_empty },
    15 => Accounts(change),
    16 => Found { cluster, settings, nodes, placement, version },
    17 => RaiseVersion { version, prepared: count_within("number of nodes", 0..=MAX_NODES) },
    100 => Topics(change),
    110 => MoveTasks(change),
    120 => SetLayout(layout),
    130 => Declare(command: decode_defining),
    140 => SetQuota(change),
    141 => SetMachine { node, machine: decode_machine },
    165 => SetNotifications(change),
    170 => BeginRequest { id, acked_below },
    171 => ForRequest { id, command: decode_step },
    172 => FinishRequest { id, answer },
    175 => ReportCertificate(report),
    180 => Schedules(change: decode_boxed),
});

fn decode_boxed<T: Decode>(input: &mut Reader<'_>) -> Result<Box<T>, DecodeError> {
    T::decode_from(input).map(Box::new)
}

/// Any other command, so that damaged input cannot nest them without end.
fn decode_step(input: &mut Reader<'_>) -> Result<Box<MetaCommand>, DecodeError> {
    const FOR_REQUEST: u8 = 171;
    if input.clone().byte()? == FOR_REQUEST {
        let what = "a request within a request";
        return Err(DecodeError::Inconsistent { what });
    }
    Decode::decode_from(input).map(Box::new)
}

/// Only a definition, so that damaged input cannot nest commands without end.
fn decode_defining(input: &mut Reader<'_>) -> Result<Box<MetaCommand>, DecodeError> {
    const DEFINE_QUEUE: u8 = 7;
    const DEFINE_NAMESPACE: u8 = 10;
    if !matches!(input.clone().byte()?, DEFINE_QUEUE | DEFINE_NAMESPACE) {
        let what = "a declaration that defines nothing";
        return Err(DecodeError::Inconsistent { what });
    }
    Decode::decode_from(input).map(Box::new)
}

/// A node that joins has no id yet.
fn decode_joining(input: &mut Reader<'_>) -> Result<NodeRecord, DecodeError> {
    NodeRecord::decode_description_from(NodeId(0), input)
}

fn decode_machine(input: &mut Reader<'_>) -> Result<String, DecodeError> {
    let machine = String::decode_from(input)?;
    check_machine(&machine)?;
    Ok(machine)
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
