//! Lists the backups in a store, and finds the latest.
//!
//! Invariants: each file is named as `spec.bootstrap.recovery.source.file` takes it. A store that cannot be read never
//! counts as empty.

use std::{collections::BTreeSet, io::Write};

use anyhow::Context as _;
use object_store::{ObjectMeta, ObjectStore, path::Path};

/// Backups that are listed: they have to fit into a pod's log.
const MAX_LISTED: usize = 10_000;
/// A backup is in `NAMESPACE/CLUSTER/`.
const MAX_DEPTH: u32 = 2;

fn is_backup(file: &ObjectMeta) -> bool {
    file.location.extension() == Some("backup")
}

/// The backup that was saved last into a cluster's folder, by the store's clock.
pub(super) async fn latest(store: &dyn ObjectStore, folder: &Path) -> anyhow::Result<Option<Path>> {
    let found = store.list_with_delimiter(Some(folder)).await;
    let found = found.with_context(|| format!("cannot list the backups in {folder}"))?;
    let backups = found.objects.into_iter().filter(is_backup);
    let last = backups
        .map(|file| (file.last_modified, file.location))
        .max();
    Ok(last.map(|(_, path)| path))
}

/// Prints a table, with the newest last.
pub(super) async fn print(
    store: &dyn ObjectStore,
    root: &Path,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let (mut newest, mut omitted) = (BTreeSet::new(), 0_u64);
    let mut folders = vec![(root.clone(), 0)];
    while let Some((folder, depth)) = folders.pop() {
        let found = store.list_with_delimiter(Some(&folder)).await?;
        // Only root may read a volume's lost+found.
        let inner = found
            .common_prefixes
            .into_iter()
            .filter(|inner| depth < MAX_DEPTH && inner.filename() != Some("lost+found"));
        folders.extend(inner.map(|inner| (inner, depth + 1)));
        for file in found.objects {
            if is_backup(&file) {
                newest.insert((file.last_modified, file.location, file.size));
            }
            if newest.len() > MAX_LISTED {
                newest.pop_first();
                omitted += 1;
            }
        }
    }
    writeln!(out, "{:20}  {:>12}  FILE", "SAVED", "BYTES")?;
    if omitted > 0 {
        writeln!(out, "({omitted} older ones are left out)")?;
    }
    let prefix = format!("{root}/");
    for (saved, path, bytes) in newest {
        let (saved, path) = (
            jiff::Timestamp::from_second(saved.timestamp())?,
            path.to_string(),
        );
        let file = lockstep_model::text::printable(path.strip_prefix(&prefix).unwrap_or(&path));
        writeln!(out, "{saved}  {bytes:>12}  {file}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use object_store::{ObjectStoreExt as _, local::LocalFileSystem, memory::InMemory};

    use super::*;

    #[tokio::test]
    async fn the_latest_backup_is_the_last_saved_of_its_own_cluster() {
        let directory = tempfile::tempdir().unwrap();
        for (seconds, file) in [
            (1, "shop/demo/z.backup"),
            (2, "shop/demo/a.backup"),
            (3, "shop/demo/b.backup#1"),
            (3, "shop/demo/notes"),
            (3, "shop/demo-2/c.backup"),
        ] {
            let path = directory.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            let saved = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            std::fs::File::create(path)
                .unwrap()
                .set_modified(saved)
                .unwrap();
        }
        let store = LocalFileSystem::new_with_prefix(directory.path()).unwrap();
        let found = latest(&store, &Path::from("shop/demo")).await.unwrap();
        assert_eq!(found, Some(Path::from("shop/demo/a.backup")));
        assert_eq!(latest(&store, &Path::from("shop/new")).await.unwrap(), None);
    }

    #[tokio::test]
    async fn backups_are_named_within_their_prefix() {
        let store = InMemory::new();
        for file in [
            "p/shop/demo/a.backup",
            "p/shop/demo/notes",
            "p/lost+found/b.backup",
            "pp/c.backup",
        ] {
            store
                .put(&Path::parse(file).unwrap(), "abc".into())
                .await
                .unwrap();
        }
        let mut out = Vec::new();
        print(&store, &Path::from("p"), &mut out).await.unwrap();
        let out = String::from_utf8(out).unwrap();
        let rows: Vec<Vec<&str>> = out
            .lines()
            .map(|row| row.split_whitespace().skip(1).collect())
            .collect();
        assert_eq!(rows, [["BYTES", "FILE"], ["3", "shop/demo/a.backup"]]);
    }
}
