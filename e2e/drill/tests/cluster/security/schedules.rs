//! A schedule publishes only what its maker could.

use lockstep_harness::cluster::{Protection, READY_LIMIT, with_cluster};

use super::{alone, shell};

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_rests_on_its_makers_right_to_publish() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        lockstepctl queue create orders
        lockstepctl user add outsider --allow 'queue use shop.*'
        lockstepctl user add web --allow 'queue publish orders'
        lockstepctl user add shop --allow 'queue use shop.*' --allow 'queue publish orders'
        for user in outsider web shop; do lockstepctl token new $user >$user; done
        as() { LOCKSTEP_CERT= LOCKSTEP_KEY= lockstepctl --token-file "$@"; }
        shows() { lockstepctl -o json schedule describe shop.tick | jq -e "$1"; }
        put=(schedule put shop.tick --cron '* * * * * *' --queue orders)

        fails 'queue publish orders' as outsider "${put[@]}"
        fails 'queue use shop.tick' as web "${put[@]}"
        as shop "${put[@]}"
        eventually shows '.last_ms and .maker == "shop"'
        eventually sh -c 'grep administered node-1.log | grep -q PutSchedule'
        for action in describe pause rm; do fails PERMISSION_DENIED as web schedule $action shop.tick; done
        as web -o json schedule ls | jq -e '.schedules == []'

        lockstepctl user add shop --allow 'queue use shop.*'
        eventually shows '.error // "" | test("shop may not publish to orders")'
        held=$(lockstepctl -o json schedule describe shop.tick | jq .next_ms)
        lockstepctl -o json queue peek orders --limit 100 |
            jq -e "[.messages[].headers[\"lockstep-scheduled-ms\"] | tonumber] | max == $held - 1000"
        lockstepctl "${put[@]}"
        eventually shows ".last_ms >= $held and .error == null and .skipped == 0 and .maker == \"admin\"""#;
    let options = alone("test-schedule-rights", Protection::Tls);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}
