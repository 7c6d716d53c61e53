//! Snapshots on disk: crashes between the steps of writing one, and reading one that is sent.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use lockstep_model::{
    Batch, Command, Millis, Priority, SessionCommand, SessionId, ShardId, ShardTime, Timestamp,
};
use openraft::storage::RaftStateMachine;

use super::{
    SHARD, batch, id,
    machine::{apply, build, machine, session, state},
    open,
};
use crate::{
    raft::{
        snapshot_content::SnapshotContent,
        types::{Snapshot, SnapshotMeta},
    },
    storage::{
        CorruptRecord, DropShardError, MachineStore, RecordId, Storage,
        claim::Part,
        database::{engine::EngineError, family::Family, records::shard_range},
        snapshots::{
            snapshot_record::{CHUNK_BYTES, Generation, chunk_key, generation_key},
            snapshot_store::{Kept, Origin, SnapshotId, SnapshotStore, store_chunks},
        },
        volume::space::Writes,
    },
};

fn store(storage: &Storage) -> SnapshotStore {
    let claim = storage.shared.claims.take(SHARD, Part::Machine).unwrap();
    SnapshotStore::new(SHARD, Arc::clone(&storage.shared), claim)
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(id(1, index)),
        ..SnapshotMeta::default()
    }
}

fn content(seed: u8, chunks: usize) -> Bytes {
    (0..chunks * CHUNK_BYTES + 17)
        .map(|at| (at as u8).wrapping_mul(seed))
        .collect()
}

fn chunks_on_disk(storage: &Storage) -> usize {
    let from = generation_key(SHARD, Generation::default());
    let (_, to) = shard_range(SHARD);
    let db = storage.shared.records.engine.read().unwrap();
    let mut chunks = db.iterate(Family::Snapshot, from, to).unwrap();
    chunks.seek_to_first();
    let mut count = 0;
    while chunks.valid() {
        count += 1;
        chunks.next();
    }
    count
}

#[tokio::test]
async fn a_crash_before_the_switch_leaves_the_old_snapshot_whole() {
    let dir = tempfile::tempdir().unwrap();
    {
        let storage = open(dir.path());
        let store = store(&storage);
        let kept = store.save(meta(10), content(3, 2)).await.unwrap();
        assert_eq!(kept, Kept::Yes);
        // All chunks of the next are durable, and then the process dies.
        let shared = &storage.shared;
        let head = store_chunks(
            &shared.records,
            SHARD,
            meta(20),
            content(5, 4),
            &shared.scratch,
            Origin::Built,
        );
        assert_eq!(head.unwrap().unwrap().generation, Generation(2));
        assert_eq!(chunks_on_disk(&storage), 3 + 5);
    }
    let storage = open(dir.path());
    let store = store(&storage);
    let (head, bytes) = store.load().await.unwrap().unwrap();
    assert_eq!((head.meta, bytes), (meta(10), content(3, 2)));

    store.save(meta(30), content(7, 1)).await.unwrap();
    let (head, bytes) = store.load().await.unwrap().unwrap();
    assert_eq!(
        head.generation,
        Generation(3),
        "the abandoned one's number is not used again"
    );
    assert_eq!((head.meta, bytes), (meta(30), content(7, 1)));
    assert_eq!(
        chunks_on_disk(&storage),
        2,
        "old and abandoned chunks are removed"
    );
}

#[tokio::test]
async fn a_snapshot_never_replaces_a_later_one() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let store = store(&storage);
    store.save(meta(10), content(3, 0)).await.unwrap();
    let kept = store.save(meta(9), content(5, 0)).await.unwrap();
    assert_eq!(kept, Kept::LaterOneExists);
    let (head, bytes) = store.load().await.unwrap().unwrap();
    assert_eq!((head.meta, bytes), (meta(10), content(3, 0)));
}

#[tokio::test]
async fn a_snapshot_that_is_sent_stays_until_then_and_is_read_from_anywhere() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let store = store(&storage);
    let old = content(3, 2);
    store.save(meta(10), old.clone()).await.unwrap();
    let stored = store.current().await.unwrap().unwrap();
    for index in [20, 30] {
        store.save(meta(index), content(5, 1)).await.unwrap();
    }
    let sent = SnapshotContent::Stored(Box::new(stored));
    assert_eq!(sent.size(), old.len() as u64);
    for offset in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 5, old.len() - 1, old.len()] {
        let rest = sent.read_to_end(offset as u64).await.unwrap();
        assert_eq!(rest, old.slice(offset..), "from {offset}");
    }
    let end = old.last_chunk().unwrap();
    assert_eq!(sent.checksum().await.unwrap(), u32::from_le_bytes(*end));
    assert_eq!(chunks_on_disk(&storage), 3 + 2 + 2);

    drop(sent);
    store.save(meta(40), content(7, 0)).await.unwrap();
    assert_eq!(chunks_on_disk(&storage), 1);
}

#[tokio::test]
async fn a_checksum_may_lie_in_two_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let store = store(&storage);
    let bytes = content(3, 1).slice(..CHUNK_BYTES + 2);
    store.save(meta(10), bytes.clone()).await.unwrap();
    let stored = store.current().await.unwrap().unwrap();
    let checksum = SnapshotContent::Stored(Box::new(stored))
        .checksum()
        .await
        .unwrap();
    assert_eq!(checksum, u32::from_le_bytes(*bytes.last_chunk().unwrap()));
}

#[tokio::test]
async fn damage_is_noticed_when_the_snapshot_is_sent() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let store = store(&storage);
    store.save(meta(10), content(3, 2)).await.unwrap();
    let stored = store.current().await.unwrap().unwrap();
    let sent = SnapshotContent::Stored(Box::new(stored));
    storage.flip(
        Family::Snapshot,
        &chunk_key(SHARD, Generation(1), 1),
        CHUNK_BYTES / 2,
    );
    assert_eq!(sent.read(0).await.unwrap().len(), CHUNK_BYTES);
    let error = sent.read(CHUNK_BYTES as u64).await.unwrap_err();
    let record = RecordId::chunk(SHARD, Generation(1), 1);
    assert_eq!(CorruptRecord::behind(&error).unwrap().record, record);
    assert_eq!(storage.corruption_of(SHARD).unwrap().record, record);
}

/// It would be written again and again for a few changes.
#[tokio::test]
async fn a_large_snapshot_is_made_again_only_when_the_log_has_grown() {
    /// 20 MiB and a little.
    const LARGE: usize = 20;
    const MIB: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let store = store(&storage);
    assert!(!store.may_wait(0, None), "there is none");
    for (index, chunks, grown, waits) in [
        (10, 1, 0, false),
        (20, LARGE, 9 * MIB, true),
        (30, LARGE, 11 * MIB, false),
    ] {
        let save = store.save(meta(index), content(3, chunks));
        save.await.unwrap();
        assert_eq!(
            store.may_wait(grown, None),
            waits,
            "{chunks} MiB, {grown} bytes"
        );
    }
    store.usage().overrule();
    assert!(!store.may_wait(0, None), "the log has outgrown its share");
    let save = store.save(meta(40), content(3, LARGE));
    save.await.unwrap();
    assert!(store.may_wait(0, None), "only one was let through");

    let mut tries = 0;
    let write = || {
        tries += 1;
        assert_eq!(
            store.may_wait(0, None),
            tries == 1,
            "a full disk cannot wait"
        );
        if tries == 1 {
            return Err(EngineError::Full("no room".to_owned()));
        }
        Ok(())
    };
    storage.space().with_room(Writes::Tables, write).unwrap();
}

#[tokio::test]
async fn a_snapshot_of_many_keys_waits_for_more_log_than_its_size_asks() {
    const KEYS: u64 = 60_000;
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let store = store(&storage);
    store.save(meta(10), content(3, 17)).await.unwrap();
    assert!(!store.may_wait(KEYS * 255, None));
    store.refers_to(0, KEYS);
    let waits = [255, 256].map(|bytes| store.may_wait(KEYS * bytes, None));
    assert_eq!(waits, [true, false]);
    assert_eq!(store.usage().spacing(&storage.space()), KEYS * 256);
}

/// What counts is what was applied since the state was set aside.
#[tokio::test]
async fn a_machine_with_a_large_state_puts_its_next_snapshot_off() {
    /// With [`PIECES`] labels of 256 bytes each.
    const SESSIONS: u64 = 900;
    const PIECES: u64 = 16;
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let (mut machine, _) = machine(&storage, SHARD).await;
    let labels = (0..PIECES).map(|nth| (nth.to_string(), "a".repeat(256)));
    let labels: BTreeMap<_, _> = labels.collect();
    let mut index = 0;
    let mut grow = async |machine: &mut MachineStore, entries: u64| {
        for _ in 0..entries {
            let open = |nth| {
                Command::Session(SessionCommand::Open {
                    session: SessionId(1 + index * SESSIONS + nth),
                    ttl: Millis(10_000),
                    priority: Priority::default(),
                    labels: labels.clone(),
                })
            };
            let opened = Batch {
                at: ShardTime(1_000),
                wall: Timestamp(1_000),
                commands: (0..SESSIONS).map(open).collect(),
            };
            let entry = batch(1, index, &opened.encode());
            apply(machine, [entry]).await.unwrap();
            index += 1;
        }
    };
    grow(&mut machine, 5).await;
    assert!(machine.try_create_snapshot_builder(false).await.is_some());
    build(&mut machine).await;
    grow(&mut machine, 1).await;
    assert!(machine.try_create_snapshot_builder(false).await.is_none());
    assert!(machine.try_create_snapshot_builder(true).await.is_some());
    grow(&mut machine, 2).await;
    assert!(machine.try_create_snapshot_builder(false).await.is_some());
}

#[tokio::test]
async fn a_shard_is_not_dropped_while_its_snapshot_is_sent() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let current = {
        let (mut machine, _) = machine(&storage, SHARD).await;
        build(&mut machine).await;
        machine.get_current_snapshot().await.unwrap().unwrap()
    };
    let error = storage.drop_shard(SHARD).await.unwrap_err();
    assert!(matches!(error, DropShardError::StillOpen(_)));
    drop(current);
    storage.drop_shard(SHARD).await.unwrap();
}

#[tokio::test]
async fn no_snapshot_is_made_while_one_is_on_its_way() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let (mut machine, _) = machine(&storage, ShardId(5)).await;
    apply(&mut machine, [session(1, 0)]).await.unwrap();
    build(&mut machine).await;
    let Snapshot { snapshot: sent, .. } = machine.get_current_snapshot().await.unwrap().unwrap();
    assert!(machine.try_create_snapshot_builder(false).await.is_some());
    sent.progressed();
    assert!(machine.try_create_snapshot_builder(false).await.is_none());
    assert!(machine.try_create_snapshot_builder(true).await.is_some());
    // It has broken off, and may go on.
    drop(sent);
    assert!(machine.try_create_snapshot_builder(false).await.is_none());
}

#[tokio::test]
async fn a_large_shard_appends_what_has_changed_and_restarts_from_it() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let (mut large, _) = machine(&storage, SHARD).await;
    let open_session = |id| {
        Command::Session(SessionCommand::Open {
            session: SessionId(id),
            ttl: Millis(10_000),
            priority: Priority::default(),
            labels: BTreeMap::from([("host".to_owned(), "a".repeat(80))]),
        })
    };
    let entries = (0..40).map(|index| {
        let commands = (1_000..2_000)
            .map(|id| open_session(id + index * 1_000))
            .collect();
        batch(
            1,
            index,
            &Batch {
                at: ShardTime(1_000),
                wall: Timestamp(1_000),
                commands,
            }
            .encode(),
        )
    });
    apply(&mut large, entries).await.unwrap();
    build(&mut large).await;
    let whole = chunks_on_disk(&storage);
    // It starts over once it has doubled.
    for (index, links) in (40..).zip((1..=whole).chain(0..3)) {
        apply(&mut large, [session(1, index)]).await.unwrap();
        build(&mut large).await;
        assert_eq!(chunks_on_disk(&storage), whole + links);
    }
    let (before, sent) = (
        state(&large),
        large.get_current_snapshot().await.unwrap().unwrap(),
    );
    let other = tempfile::tempdir().unwrap();
    let (mut follower, _) = machine(&open(other.path()), SHARD).await;
    follower
        .install_snapshot(&sent.meta, sent.snapshot)
        .await
        .unwrap();
    assert!(state(&follower) == before);
    drop((large, storage));
    assert!(state(&machine(&open(dir.path()), SHARD).await.0) == before);
}

#[tokio::test]
async fn an_interrupted_transfer_resumes_and_another_one_frees_its_room() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let store = Arc::new(store(&storage));
    let bytes = content(3, 6);
    let id = |index| SnapshotId {
        meta: meta(index),
        bytes: bytes.len() as u64,
        checksum: 0,
    };
    let begun = 5 * CHUNK_BYTES + 3;
    let mut first = store.receive(id(10)).await.unwrap();
    first.add(&bytes[..begun]).await.unwrap();
    assert_eq!(chunks_on_disk(&storage), 5);
    let built = store.save(meta(5), content(5, 0)).await.unwrap();
    assert_eq!(built, Kept::LaterOneExists);

    let stops = async move {
        first.superseded().cancelled().await;
        drop(first);
    };
    let (second, ()) = tokio::join!(store.receive(id(10)), stops);
    let mut second = second.unwrap();
    assert_eq!(second.received(), begun as u64);
    second.add(&bytes[begun..]).await.unwrap();
    second.switch(None).await.unwrap();
    drop(second);
    assert_eq!(store.load().await.unwrap().unwrap().1, bytes);

    for index in [20, 30] {
        let mut other = store.receive(id(index)).await.unwrap();
        assert_eq!((other.received(), chunks_on_disk(&storage)), (0, 7));
        other.add(&bytes[..begun]).await.unwrap();
    }
    let mut damaged = store.receive(id(30)).await.unwrap();
    damaged.add(&bytes[begun..]).await.unwrap();
    damaged.verify().await.unwrap_err();
    assert_eq!(chunks_on_disk(&storage), 7);
}
