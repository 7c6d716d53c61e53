//! What a partial restore commits.

use super::*;
use crate::{
    meta::backup::{PartialCommand, PartialRestore, Provenance, Replacement, Resource, RestoreId},
    queue::Definition,
};

/// Applies a command to a state that has gone through its snapshot.
fn refusal(meta: &mut Meta, command: impl Into<Command>) -> Option<Refusal> {
    *meta = decode_versioned(&encode_versioned(&*meta)).unwrap();
    let (at, wall, commands) = (ShardTime(1), Timestamp(1), vec![command.into()]);
    let batch = Batch::decode(&Batch { at, wall, commands }.encode()).unwrap();
    let Some(Outcome::Done(Reply::Refused(refusal))) = meta.apply(batch).outcomes.pop() else {
        return None;
    };
    Some(refusal)
}

fn definition(dead_letter: Option<u64>) -> Definition {
    Definition {
        dead_letter: dead_letter.map(QueueId),
        ..Definition::default()
    }
}

fn begin(nonce: u64) -> PartialCommand {
    PartialCommand::Begin {
        nonce,
        queues: [Name::new("failed").unwrap()].into(),
        namespaces: BTreeSet::new(),
    }
}

/// Restore 1 stages queue 3, and restore 2 queue 4.
fn commit(restore: u64, expected: Option<u64>, dead_letter: Option<u64>) -> PartialCommand {
    let record = QueueRecord {
        queue: QueueId(restore + 2),
        name: Name::new("failed").unwrap(),
        revision: 0,
        manager: String::new(),
        definition: definition(dead_letter),
    };
    let provenance = Provenance {
        backup: BackupId(7),
        saved: Resource::Queue(QueueId(1)),
    };
    PartialCommand::Commit {
        restore: RestoreId(restore),
        queues: vec![Replacement {
            record,
            provenance,
            expected,
        }],
        namespaces: Vec::new(),
    }
}

#[test]
fn a_commit_replaces_only_what_its_node_has_seen() {
    let mut meta = founded();
    meta.founded.as_mut().unwrap().version = ClusterVersion::V6;
    for (name, dead_letter) in [("failed", None), ("orders", Some(1))] {
        let define = MetaCommand::DefineQueue {
            name: Name::new(name).unwrap(),
            manager: String::new(),
            definition: definition(dead_letter),
            expected: None,
        };
        assert_eq!(refusal(&mut meta, define), None);
    }
    for nonce in [1, 2, 2] {
        assert_eq!(refusal(&mut meta, begin(nonce)), None);
    }
    let (before, expected, actual) = (meta.clone(), 0, 1);
    for (command, why) in [
        (commit(1, Some(1), None), MetaRefusal::RestoreUnfinished),
        (
            commit(2, None, None),
            MetaRefusal::OtherRevision { expected, actual },
        ),
        (commit(2, Some(1), Some(2)), MetaRefusal::DeadLetterCycle),
    ] {
        assert_eq!(refusal(&mut meta, command), Some(why.into()));
        assert_eq!(meta, before);
    }
    let done = commit(2, Some(1), None);
    for command in [done.clone(), PartialCommand::Abort(RestoreId(2)), done] {
        assert_eq!(refusal(&mut meta, command), None);
    }
    let ended = |restore, queue| {
        let unused = [Resource::Queue(QueueId(queue))].into();
        (RestoreId(restore), PartialRestore::Ended { unused })
    };
    assert_eq!(meta.partial_restores(), [ended(1, 3), ended(2, 1)].into());
    let queues = meta.founded.as_ref().unwrap().queues.records();
    let ways: Vec<_> = queues
        .map(|it| (it.queue, it.definition.dead_letter))
        .collect();
    assert_eq!(ways, [(QueueId(2), Some(QueueId(4))), (QueueId(4), None)]);
}
