//! An encrypted directory opens with its key alone, and believes only what it has written itself.

use lockstep_envelope::Keyring;
use openraft::{RaftLogReader, storage::RaftLogStorage};

use super::{SHARD, append, batch, open};
use crate::storage::{OpenError, Problem, Storage, database::family::Family, log::log_entry};

#[tokio::test]
async fn only_the_current_key_opens_it_and_all_that_was_written_before() {
    let dir = tempfile::tempdir().unwrap();
    let with = |keys| Storage::open_with(dir.path(), None, keys);
    let old = Keyring::generate();
    let both = old.rotated();
    let new: Keyring = both.expose().lines().next().unwrap().parse().unwrap();
    let storage = with(Some(&old)).unwrap();
    storage.put_meta("before", b"value").await.unwrap();
    assert!(storage.rotate_key(&new).is_err());
    storage.rotate_key(&both).unwrap();
    storage.put_meta("after", b"value").await.unwrap();
    drop(storage);
    for wrong in [None, Some(&old)] {
        assert!(matches!(with(wrong), Err(OpenError::Key { .. })));
    }
    let storage = with(Some(&new)).unwrap();
    for name in ["before", "after"] {
        assert_eq!(storage.get_meta(name).unwrap().unwrap(), b"value");
    }

    let plain = tempfile::tempdir().unwrap();
    drop(open(plain.path()));
    assert!(matches!(
        Storage::open_with(plain.path(), None, Some(&new)),
        Err(OpenError::Key { .. })
    ));
}

#[tokio::test]
async fn a_flipped_a_transplanted_and_a_plain_entry_are_found() {
    let (dir, keys) = (tempfile::tempdir().unwrap(), Keyring::generate());
    let open = || Storage::open_with(dir.path(), None, Some(&keys)).unwrap();
    let entries = (0..6).map(|index| batch(1, index, b"content")).collect();
    append(&mut open().log_store(SHARD).await.unwrap(), entries).await;
    let (storage, key) = (open(), |index| log_entry::key(SHARD, index));
    storage.flip(Family::Log, &key(1), 40);
    let (other, _) = storage.record(Family::Log, &key(0));
    storage.tamper(Family::Log, &key(2), |_| other);
    storage.tamper(Family::Log, &key(3), |_| {
        Some(log_entry::encode(&key(3), &batch(1, 3, b"planted")))
    });
    let mut reader = storage
        .log_store(SHARD)
        .await
        .unwrap()
        .get_log_reader()
        .await;
    assert_eq!(reader.try_get_log_entries(4..6).await.unwrap().len(), 2);
    for index in 1..=3 {
        let error = reader.try_get_log_entries(index..=index).await.unwrap_err();
        assert!(
            error.to_string().contains(&Problem::Forged.to_string()),
            "{error}"
        );
    }
}
