//! A log that begins with a migrated state.

use std::{collections::BTreeMap, io::Write as _};

use flate2::{Compression, write::ZlibEncoder};
use lockstep_model::{
    Batch, Command, LogIndex, Machine, Millis, NodeId, Priority, SessionCommand, SessionId,
    ShardTime, Timestamp,
};
use openraft::storage::RaftStateMachine as _;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    SHARD, append, blank, id,
    machine::{apply, build, machine, state},
    membership, open,
};
use crate::{
    raft::types::{BatchBytes, Entry, Payload},
    storage::{History, Storage, migration::first_entries},
};

/// A snapshot of sessions whose labels take about 2 KiB each when they are compressed.
fn snapshot(sessions: u64) -> Vec<u8> {
    let open = |session: u64| {
        let label = |nth: u8| {
            let noise = |at| xxh3_128(format!("{session} {nth} {at}").as_bytes());
            let value = (0..8).map(|at| format!("{:x}", noise(at)));
            (format!("label-{nth}"), value.collect::<Vec<_>>().concat())
        };
        Command::Session(SessionCommand::Open {
            session: SessionId(session),
            ttl: Millis(10_000),
            priority: Priority::default(),
            labels: (0..16).map(label).collect::<BTreeMap<_, _>>(),
        })
    };
    let mut machine = Machine::new_data(SHARD);
    let batch = Batch {
        at: ShardTime(1_000),
        wall: Timestamp(1_000),
        commands: (1..=sessions).map(open).collect(),
    };
    let _ = machine.apply(LogIndex(0), batch);
    machine.snapshot()
}

fn entries(snapshot: &[u8]) -> Vec<Entry> {
    first_entries::make(id(2, 70), NodeId(1), membership(1..=3), snapshot).unwrap()
}

/// Appends entries, and returns the state that a recovery then finds.
async fn recovered(storage: &Storage, more: &[Entry]) -> Result<Vec<u8>, String> {
    append(&mut storage.log_store(SHARD).await.unwrap(), more.to_vec()).await;
    // A survey reads the database, which follows the journal.
    storage.shared.writer.barrier().await.unwrap();
    let survey = storage.survey(SHARD).unwrap().unwrap();
    let replayed = History::new(SHARD, storage, &survey, &[]).replay();
    Ok(replayed
        .map_err(|error| error.to_string())?
        .machine
        .snapshot())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_snapshot_covers_a_part_of_the_pieces() {
    let whole = snapshot(1_200);
    let entries = entries(&whole);
    let (last, before) = entries.split_last().unwrap();
    assert!(before.len() > 2, "the members and several pieces");
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let (mut first, _) = machine(&storage, SHARD).await;
    for entry in before {
        apply(&mut first, [entry.clone()]).await.unwrap();
        assert_eq!(build(&mut first).await.last_log_id, None);
    }
    drop(first);

    let (mut second, _) = machine(&storage, SHARD).await;
    assert_eq!(second.applied_state().await.unwrap().0, None);
    apply(&mut second, entries.clone()).await.unwrap();
    assert_eq!(build(&mut second).await.last_log_id, Some(last.log_id));
    drop(second);
    assert!(state(&machine(&storage, SHARD).await.0) == whole);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_takes_all_pieces_or_none() {
    let whole = snapshot(1_200);
    let mut entries = entries(&whole);
    let last = entries.pop().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    for entry in entries {
        let refusal = recovered(&storage, &[entry]).await.map(drop).unwrap_err();
        assert!(refusal.contains("only a part of the migrated"), "{refusal}");
    }
    assert!(recovered(&storage, &[last]).await.unwrap() == whole);
}

/// A directory may hold this if its node was stopped before the first snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn a_stored_state_in_one_large_entry_is_read() {
    let whole = snapshot(1_200);
    let mut compressed = ZlibEncoder::new(vec![0, 0, 0, 0, 0xfe], Compression::default());
    compressed.write_all(&whole).unwrap();
    let content = BatchBytes(compressed.finish().unwrap().into());
    let mut entries = [blank(0, 0), blank(2, 1), blank(4, 2)];
    entries[0].log_id.leader_id.node_id = 0x8000_0000_0000_0001;
    entries[0].payload = Payload::Membership(membership(1..=3));
    entries[1].log_id.leader_id.node_id = 0x8010_0000_0002_3001;
    entries[1].payload = Payload::Normal(content);
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    assert!(recovered(&storage, &entries[..2]).await.unwrap() == whole);
    let (mut machine, _) = machine(&storage, SHARD).await;
    apply(&mut machine, entries).await.unwrap();
    assert!(state(&machine) == whole);
}
