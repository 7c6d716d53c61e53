//! What is encrypted stays secret on disks and in backups, and comes back with the right key alone.

use anyhow::ensure;
use lockstep_harness::cluster::{Protection, READY_LIMIT, STOP_LIMIT, with_cluster};

use super::{alone, shell};

const PLANT: &str = r#"
    lockstepctl user add app --allow '* read *'
    lockstepctl token new app >app
    lockstepctl queue create q --partitions 1 --require-encryption
    lockstepctl cache ns create c --require-encryption
    fails 'what Redis keeps' lockstepctl cache ns create r --require-encryption --redis redis://localhost
    LOCKSTEP_REDIS_PASSWORD=planted lockstepctl cache ns create r --redis redis://localhost:1
    echo "planted $(seq -s . 3000)" | lockstepctl queue publish q
    for key in $(seq 15); do lockstepctl cache put c $key planted; done
    fails 'requires encryption' lockstepctl backup save backup
    fails 'requires encryption' sh -c 'lockstepctl backup save - >printed'
    test ! -s printed
    lockstepctl user add keeper --allow 'cluster admin *'
    lockstepctl token new keeper >keeper
    fails 'queue read' lockstepctl --token-file keeper backup save backup --encryption-key-file pki/keys
    lockstepctl backup save backup --encryption-key-file pki/keys

    cp pki/keys old
    new=$(lockstepctl encryption keygen pki/keys)
    eventually sh -c "lockstepctl encryption status | grep $new"
    sed -i 2d pki/keys
    lockstepctl cache put c later planted
    curl -sSf --cacert "$LOCKSTEP_CA" -H "Authorization: Bearer $(cat pki/admin/token)" --json {} \
        $HTTP/lockstep.session.v1.SessionService/OpenSession | jq -er .sessionSecret >session
    grep -E 'core file size +0 +0' limits
    curl -sSf --cacert "$LOCKSTEP_CA" -H "Authorization: Bearer $(cat app)" $HTTP/metrics >metrics"#;
const READ: &str = "
    lockstepctl --token-file app cache get c 1 | grep planted
    lockstepctl --token-file app queue peek q | grep -c planted
    fails '' grep -rlF -e planted -f app -f session -f old -f pki/keys -f pki/admin/token node-1 node-1.log metrics backup cmdline";
const RESTORE: &str = "
    fails 'is encrypted' lockstepctl backup restore backup
    fails 'key file lacks' lockstepctl backup restore backup --encryption-key-file pki/keys
    lockstepctl backup restore backup --encryption-key-file old";

#[tokio::test(flavor = "multi_thread")]
async fn planted_secrets_survive_rotation_recovery_and_restore_and_are_found_nowhere()
-> anyhow::Result<()> {
    let options =
        alone("test-at-rest", Protection::Encrypted).with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 10);
    with_cluster(options, READY_LIMIT * 3, async |cluster| {
        for name in ["cmdline", "limits"] {
            std::fs::write(cluster.dir().join(name), cluster.process_file(0, name)?)?;
        }
        shell(cluster, PLANT).await?;
        cluster.kill(0).await?;
        let old = cluster.dir().join("old").display().to_string();
        cluster.spawn_with(0, &[("LOCKSTEP_ENCRYPTION_KEY_FILE", &old)])?;
        ensure!(!cluster.wait_exit(0, STOP_LIMIT).await?.success());
        cluster.restart(0).await?;
        shell(cluster, READ).await?;

        cluster.kill(0).await?;
        cluster.recover(&[0]).await?;
        cluster.restart(0).await?;
        shell(cluster, READ).await?;

        cluster.kill(0).await?;
        cluster.wipe(0)?;
        cluster.restart(0).await?;
        shell(cluster, RESTORE).await?;
        shell(cluster, READ).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_does_not_encrypt_takes_no_queue_that_requires_it() -> anyhow::Result<()> {
    const SCRIPT: &str = "fails 'does not encrypt' lockstepctl queue create q --require-encryption";
    with_cluster(
        alone("test-plain-disk", Protection::Off),
        READY_LIMIT,
        async |cluster| shell(cluster, SCRIPT).await.map(drop),
    )
    .await
}
