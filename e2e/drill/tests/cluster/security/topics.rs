//! A publisher needs the right to the topic alone, and a subscriber to both the topic and its queue.

use lockstep_harness::cluster::{Protection, READY_LIMIT, with_cluster};

use super::{alone, shell};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_opens_no_queue_to_those_without_the_right() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        lockstepctl queue create billing
        lockstepctl user add shop --allow 'queue use events'
        lockstepctl user add outsider --allow 'queue use billing'
        lockstepctl user add billing --allow 'queue use billing' --allow 'queue use events'
        for user in shop outsider billing; do lockstepctl token new $user >$user; done
        as() { LOCKSTEP_CERT= LOCKSTEP_KEY= lockstepctl --token-file "$@"; }

        as shop topic create events
        for user in shop outsider; do fails PERMISSION_DENIED as $user topic subscribe events billing; done
        as billing topic subscribe events billing
        eventually sh -c 'grep administered node-1.log | grep -q Subscribe'
        fails PERMISSION_DENIED as shop topic unsubscribe events billing
        fails PERMISSION_DENIED as outsider topic publish events </dev/null
        fails PERMISSION_DENIED as billing topic rm events
        echo paid | as shop topic publish events
        test "$(as billing queue consume billing --count 1)" = paid

        as outsider queue describe billing | grep 'fed by topics: events'
        lockstepctl role add team --allow 'queue use ev*'
        test -z "$(lockstepctl role add team --allow 'queue use e*' 2>&1 | grep remain)"
        for change in 'user add billing' 'user rm outsider'; do
            lockstepctl $change 2>&1 | grep 'remain.*events -> billing'
        done
        lockstepctl role add team --allow 'queue read e*' 2>&1 | grep 'remain.*events -> billing' "#;
    let options = alone("test-topic-rights", Protection::Tls);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}
