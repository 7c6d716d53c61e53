//! Backups of a cluster whose upgrade is not finalized.

use std::time::Duration;

use lockstep_harness::cluster::{ClusterOptions, with_cluster};

use crate::stored::Recorded;

/// For a scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);

/// Looks for the Redis password in the decompressed records.
const SAVE: &str = r#"set -x
    lockstepctl queue create mine --partitions 1 --id-window 1ms
    echo 1 | lockstepctl queue publish mine --id same
    until echo 2 | lockstepctl -o json queue publish mine --id same | jq -e '.stored == 1'; do sleep 0.1; done
    LOCKSTEP_REDIS_PASSWORD=planted lockstepctl cache ns create behind --redis redis://localhost:1
    lockstepctl backup save all.backup 2>&1 | grep 'behind cannot be restored'
    python3 -c '
import struct, zlib
file = open("all.backup", "rb")
assert file.read(16) == b"LOCKSTEP-BACKUP\x02"
while length := struct.unpack("<I", file.read(4))[0]:
    assert b"planted" not in zlib.decompress(file.read(4 + length)[4:])'
    { lockstepctl backup restore all.backup 2>&1 && exit 1 || true; } | grep NOT_EMPTY"#;

const RESTORE: &str = r#"set -x
    lockstepctl backup restore all.backup
    lockstepctl backup restore all.backup 2>&1 | grep 'nothing was changed'
    test "$(lockstepctl queue consume mine --count 2 --wait 10s | xargs)" = '1 2'
    { lockstepctl backup restore all.backup 2>&1 && exit 1 || true; } | grep 'was used since'"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_at_version_2_has_its_format_and_no_password() -> anyhow::Result<()> {
    let files = tempfile::tempdir()?;
    let cluster = Recorded::new("d300cc9", "plain").open().await?;
    cluster.script(SAVE, files.path()).await?;
    drop(cluster);
    with_cluster(
        ClusterOptions::new("restored").with_lock_shards(0),
        LIMIT,
        async |cluster| cluster.script(RESTORE, files.path()).await.map(drop),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_says_that_it_is_no_cut_until_version_4() -> anyhow::Result<()> {
    const SAVE_TWICE: &str = "set -x
        lockstepctl backup save live.backup 2>&1 | grep 'not a consistent cut'
        lockstepctl -o json backup verify live.backup | jq -e '.format == 3 and .messages > 0 and (.consistent | not)'
        lockstepctl upgrade finalize
        until lockstepctl backup save - | lockstepctl -o json backup verify - | jq -e .consistent; do sleep 0.1; done";
    let files = tempfile::tempdir()?;
    let cluster = Recorded::new("38f53c1", "plain").open().await?;
    cluster.script(SAVE_TWICE, files.path()).await.map(drop)
}
