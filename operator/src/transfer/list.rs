//! Lists the backups in a store.
//!
//! Invariant: each file is named as `spec.bootstrap.recovery.source.file` takes it.

use std::{collections::BTreeSet, io::Write};

use object_store::{ObjectStore, path::Path};

/// Backups that are listed: they have to fit into a pod's log.
const MAX_LISTED: usize = 10_000;
/// A backup is in `NAMESPACE/CLUSTER/`.
const MAX_DEPTH: u32 = 2;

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
            if file.location.extension() == Some("backup") {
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
        let file = path.strip_prefix(&prefix).unwrap_or(&path);
        writeln!(out, "{saved}  {bytes:>12}  {file}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use object_store::{ObjectStoreExt as _, memory::InMemory};

    use super::*;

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
