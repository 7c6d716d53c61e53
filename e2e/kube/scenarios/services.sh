# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A queue and a cache, both by manifest and under checked load, while their cluster changes and breaks.

scenario_services() {
    # Each endpoint is a connection of its own, which the Service leads to any node.
    local nodes how=(--endpoints 'demo:7400,demo:7400,demo:7400' --seconds 1800 --clients 4)
    apply_queue orders '"deletionPolicy":"Delete","visibilityTimeout":"5s","deadLetter":{"maxDeliveries":1000}'
    apply_queue plain '"deletionPolicy":"Delete"'
    apply_cache null
    await 60 'orders is available' queue_unlike orders 'True AsWanted'
    await 60 'sessions is available' cache_unlike
    start_load_in load-queue demo --service queue --name orders "${how[@]}"
    start_load_in load-cache demo --service cache --name sessions "${how[@]}"
    record_degraded demo
    for nodes in 5 3; do
        k scale synccluster demo --replicas "$nodes" >/dev/null
        await "$change_limit" "demo has $nodes nodes" unsettled demo "$nodes"
    done
    check 'services: never Degraded while it is scaled' never_degraded demo
    kill_pod
    lose_volume
    roll_defaults
    check 'services: no message is lost, made up or out of order' end_load_in load-queue
    check 'services: the cache is linearizable' end_load_in load-cache
    k delete syncqueue/orders syncqueue/plain synccache/sessions --timeout 60s >/dev/null
}

# New defaults restart every node, and hold for manifests and for lockstepctl.
roll_defaults() {
    patch_cluster demo '{"queue":{"partitions":2,"visibilityTimeout":"45s","maxDeliveries":7,"maxMessageSize":"512Ki"},
        "cache":{"capacity":"32Mi","defaults":{"writePolicy":"WriteThrough"}}}'
    await "$change_limit" 'the roll begins' unlike demo Progressing 'True *'
    await "$change_limit" 'demo is as wanted' unsettled demo 3
    check 'defaults: every pod is new' every_pod '.env[] | select(.name == "LOCKSTEP_CACHE_CAPACITY_MIB")'
    check 'defaults: a SyncQueue follows them, and keeps its partitions' queue_has plain '[4,45000,7,524288]'
    check 'defaults: a SyncCache follows them' writes_through sessions
    check 'defaults: a queue is made by hand' cli demo queue create by-hand
    check 'defaults: a queue made by hand has them' queue_has by-hand '[2,45000,7,524288]'
    check 'defaults: a namespace is made by hand' cli demo cache ns create by-hand
    check 'defaults: a namespace made by hand has them' writes_through by-hand
}
queue_has() {
    diff <(echo "$2") <(cli demo --output json queue describe "$1" |
        jq --compact-output '.settings | [.partitions, .visibility_ms, .max_deliveries, .max_message_bytes]')
}
writes_through() { [[ $(cli demo --output json cache ns describe "$1") == *through* ]]; }
