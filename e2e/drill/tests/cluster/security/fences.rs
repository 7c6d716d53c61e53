//! A fence tells whether its lock is held, so it needs the right to read that lock.

use lockstep_harness::cluster::{Protection, READY_LIMIT, with_cluster};

use super::{alone, shell};

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_needs_the_right_to_read_its_lock() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        lockstepctl cache ns create n
        lockstepctl user add web --allow 'cache use n' --allow 'lock read own'
        lockstepctl token new web >web
        as() { LOCKSTEP_CERT= LOCKSTEP_KEY= lockstepctl --token-file "$@"; }
        for write in 'put n k v' 'del n k' 'incr n k' 'transact n put k v'; do
            fails PERMISSION_DENIED as web cache $write --fence other 1
            fails STALE_TOKEN as web cache $write --fence own 1
        done"#;
    let options = alone("test-fence-rights", Protection::Tls);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}
