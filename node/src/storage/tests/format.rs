//! Which directories are opened, and that the others stay as they are, byte for byte.

use std::{collections::BTreeMap, fs, path::PathBuf, time::SystemTime};

use lockstep_envelope::Keyring;
use lockstep_model::ClusterVersion;

use super::*;
use crate::storage::{
    OpenError, VersionFileError,
    database::{engine, meta_record},
};

/// Every file and directory below `dir`, with its bytes and the time of its last change.
fn contents(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        }
        let changed = fs::metadata(&path).unwrap().modified().unwrap();
        found.insert(path.clone(), (fs::read(path).unwrap_or_default(), changed));
    }
    found
}

/// Why the directory is refused, having checked that nothing in it changed.
fn refusal(dir: &Path, keys: Option<&Keyring>) -> OpenError {
    let before = contents(dir);
    let error = Storage::open_with(dir, None, keys).unwrap_err();
    assert!(contents(dir) == before, "it was written to: {error}");
    error
}

fn version_line(dir: &Path) -> String {
    let text = fs::read_to_string(dir.join("VERSION")).unwrap();
    text.lines().next().unwrap().to_owned()
}

/// The layout's number as release d300cc9 finds it, before it replays the journal.
fn layout(dir: &Path) -> Vec<u8> {
    let key = meta_record::FORMAT.as_bytes();
    let value = engine::peek(&dir.join("db"), Family::Meta, key).unwrap();
    meta_record::decode(key, &value.unwrap()).unwrap().to_vec()
}

#[test]
fn a_directory_of_a_newer_release_is_refused_without_a_write() {
    let dir = tempfile::tempdir().unwrap();
    let text = "\u{feff}cluster_version = 99\r\n\r\nsomething = new\r\nwritten_by = 9.0.0\r\n";
    fs::write(dir.path().join("VERSION"), text).unwrap();
    let error = refusal(dir.path(), None);
    let OpenError::Version(VersionFileError::TooNew { found, writer, .. }) = &error else {
        panic!("{error}");
    };
    assert_eq!((*found, writer.as_str()), (ClusterVersion(99), "9.0.0"));

    fs::write(dir.path().join("VERSION"), b"cluster_version = \xff").unwrap();
    let error = refusal(dir.path(), None);
    let is_malformed = matches!(
        error,
        OpenError::Version(VersionFileError::Malformed { .. })
    );
    assert!(is_malformed, "{error}");
}

#[test]
fn a_database_of_another_layout_gains_no_column_family() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let db = rocksdb::DB::open_cf(&options, dir.path().join("db"), ["log", "meta"]).unwrap();
        let key = meta_record::FORMAT.as_bytes();
        let value = meta_record::encode(key, &1_u32.to_be_bytes());
        db.put_cf(db.cf_handle("meta").unwrap(), key, value)
            .unwrap();
    }
    fs::write(dir.path().join("lock"), b"").unwrap();
    let error = refusal(dir.path(), None);
    let is_layout = matches!(&error, OpenError::Format { found, .. } if found == "1");
    assert!(is_layout, "{error}");
}

#[test]
fn a_directory_with_other_keys_is_refused_without_a_write() {
    let (plain, sealed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    drop(open(plain.path()));
    drop(Storage::open_with(sealed.path(), None, Some(&Keyring::generate())).unwrap());
    let other = Keyring::generate();
    for (dir, keys) in [
        (&plain, Some(&other)),
        (&sealed, Some(&other)),
        (&sealed, None),
    ] {
        let error = refusal(dir.path(), keys);
        assert!(matches!(error, OpenError::Key { .. }), "{error}");
    }
}

#[tokio::test]
async fn the_mark_locks_older_releases_out_and_never_goes_down() {
    let dir = tempfile::tempdir().unwrap();
    let keys = Keyring::generate();
    let open = |dir| Storage::open_with(dir, None, Some(&keys)).unwrap();
    let storage = open(dir.path());
    storage
        .require_cluster_version(ClusterVersion::V2)
        .await
        .unwrap();
    assert_eq!(version_line(dir.path()), "cluster_version = 2");
    assert_eq!(layout(dir.path()), [0, 0, 0, 3]);

    storage
        .require_cluster_version(ClusterVersion::V3)
        .await
        .unwrap();
    storage
        .require_cluster_version(ClusterVersion::V2)
        .await
        .unwrap();
    assert_eq!(version_line(dir.path()), "cluster_version = 3");
    assert_eq!(layout(dir.path()), [0, 0, 0, 4]);

    drop(storage);
    fs::remove_file(dir.path().join("VERSION")).unwrap();
    drop(open(dir.path()));
    assert_eq!(version_line(dir.path()), "cluster_version = 3");
}
