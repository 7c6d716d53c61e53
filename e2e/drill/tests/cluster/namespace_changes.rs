//! What one node does to a namespace holds at the others, which remember namespaces by name.

use std::time::Duration;

use anyhow::ensure;
use lockstep_client::NamespaceSettings;
use lockstep_harness::{
    cluster::{ClusterOptions, with_cluster},
    link::Link,
};

use crate::clients::connect_to;

/// Each node is asked alone. `second` knows the namespace before each change.
const SCRIPT: &str = r#"
IFS=, read -r one two _ <<<"$LOCKSTEP_ENDPOINTS"
export LOCKSTEP_ONLY_ENDPOINTS=true
first() { LOCKSTEP_ENDPOINTS=$one lockstepctl cache "$@" >/dev/null; }
second() { LOCKSTEP_ENDPOINTS=$two lockstepctl cache "$@"; }
first ns create a
second scan a
first ns rm a
first ns create a
first put a recreated 1
second scan a
first ns update a --write-policy back-local --write-back-delay 10s
first put a local 1
second scan a
# It has used no key so far, and so has no lease by which it would hear of the deletion.
second ns create b >/dev/null
first ns rm b
first ns create b
second put b key 1 >/dev/null
"#;

#[tokio::test(flavor = "multi_thread")]
async fn another_node_sees_a_new_namespace_and_a_new_policy() -> anyhow::Result<()> {
    let options = ClusterOptions::new("namespace-changes").with_shards(2);
    with_cluster(options, Duration::from_secs(120), async |cluster| {
        let said = cluster.script(SCRIPT, cluster.dir()).await?;
        let seen = ["recreated", "local"].map(|key| said.matches(key).count());
        ensure!(seen == [2, 1], "{said}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_whose_answer_is_lost_succeeds() -> anyhow::Result<()> {
    let options = ClusterOptions::new("lost-deletion").with_shards(1);
    with_cluster(options, Duration::from_secs(120), async |cluster| {
        let link = Link::start(cluster.addresses(0)?.client).await?;
        let client = connect_to([link.address().to_string()]).await?;
        let namespaces = client.namespaces();
        namespaces
            .create("a", &NamespaceSettings::default())
            .await?;
        // The node answers a lease after the name has gone.
        let lose_answer = async {
            while namespaces.describe("a").await.is_ok() {}
            link.sever();
        };
        tokio::join!(namespaces.delete("a"), lose_answer).0?;
        ensure!(namespaces.delete("a").await.is_err(), "deleted twice");
        Ok(())
    })
    .await
}
