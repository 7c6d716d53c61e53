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
        lockstepctl user add billing --role team --allow 'queue use billing'
        test -z "$(lockstepctl role add team --allow 'queue use e*' 2>&1 | grep subscriptions)"
        test -z "$(lockstepctl user rm outsider 2>&1 | grep subscriptions)"
        lockstepctl topic describe events | grep 'billing .*billing .*active'
        lockstepctl role add team --allow 'queue read e*' 2>&1 | grep 'suspended.*events -> billing'
        lockstepctl topic describe events | grep 'billing .*billing .*suspended'
        lockstepctl topic ls | grep 'billing (suspended)'
        lockstepctl role add team --allow 'queue use e*'
        for change in 'user add billing --role team' 'user rm billing'; do
            lockstepctl $change 2>&1 | grep 'suspended.*events -> billing'
        done
        lockstepctl -o json topic subscribe events billing | jq -e '.subscriptions[0] | .maker == "admin" and .suspended == false'"#;
    let options = alone("test-topic-rights", Protection::Tls);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn publishers_consumers_and_redrivers_do_only_their_part() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        lockstepctl queue create orders
        lockstepctl topic create sales
        lockstepctl user add web --allow 'queue publish orders' --allow 'queue publish sales'
        lockstepctl user add worker --allow 'queue consume orders'
        lockstepctl user add support --allow 'queue redrive orders'
        lockstepctl user add billing --allow 'queue consume sales' --allow 'queue use billing'
        fails 'the verb must be' lockstepctl user add odd --allow 'lock publish orders'
        for user in web worker support billing; do lockstepctl token new $user >$user; done
        as() { LOCKSTEP_CERT= LOCKSTEP_KEY= lockstepctl --token-file "$@"; }

        echo first | as web queue publish orders
        as web queue describe orders
        as web queue ls | grep orders
        fails 'queue read orders' as web queue peek orders
        for user in web support; do fails PERMISSION_DENIED as $user queue consume orders --count 1; done
        for user in worker support; do echo forged | fails PERMISSION_DENIED as $user queue publish orders; done
        for user in web worker; do fails 'queue redrive orders' as $user queue redrive orders; done
        for user in web worker support; do fails PERMISSION_DENIED as $user queue rm orders; done
        as support queue peek orders | grep first
        as support queue redrive orders
        eventually sh -c 'grep administered node-1.log | grep Redrive | grep -q support'
        test "$(as worker queue consume orders --count 1)" = first

        lockstepctl queue create billing
        fails 'queue consume sales' as web topic subscribe sales orders
        as billing topic subscribe sales billing
        echo forged | fails PERMISSION_DENIED as billing topic publish sales
        echo paid | as web topic publish sales
        test "$(as billing queue consume billing --count 1)" = paid"#;
    let options = alone("test-narrow-rights", Protection::Tls);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}
