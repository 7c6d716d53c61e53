//! A follow-up and a cancellation need the right to publish.

use lockstep_harness::cluster::{Protection, READY_LIMIT, with_cluster};

use super::{alone, shell};

const SCRIPT: &str = r#"
    for queue in orders shipments secrets; do lockstepctl queue create $queue --min-backoff 1ms; done
    lockstepctl role add worker --allow 'queue consume orders' --allow 'queue publish shipments'
    lockstepctl user add worker --role worker
    lockstepctl token new worker >worker
    call() {
        curl -sS --fail-with-body --cacert "$LOCKSTEP_CA" -H "Authorization: Bearer $(cat worker)" \
            -H 'Content-Type: application/json' "$HTTP/lockstep.queue.v1.QueueService/$1" -d @-
    }
    follow_up() {
        call Receive <<<'{"queue": "orders", "waitMs": 20000}' |
            jq --arg to $1 '{queue: "orders", settlements: [{receipt: .deliveries[0].receipt,
                followUp: {queue: $to, message: {id: "s", delayMs: 3600000}}}]}' |
            call Settle | jq -r '.results[0].failure.reason'
    }
    echo order | lockstepctl queue publish orders
    test $(follow_up secrets) = PERMISSION_DENIED
    lockstepctl -o json queue peek orders | jq -e '.messages[0] | .attempts == 1 and (.last_error | test("queue publish secrets"))'
    test $(follow_up shipments) = null
    fails 'queue publish orders' lockstepctl --token-file worker queue cancel orders --id s
    eventually lockstepctl --token-file worker queue cancel shipments --id s
    lockstepctl -o json queue ls | jq -e 'all(.queues[]; .ready + .delayed + .in_flight == 0)'"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_follow_up_goes_only_where_its_consumer_may_publish() -> anyhow::Result<()> {
    let options = alone("follow-up-rights", Protection::Tls);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}
