# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A node that is half broken, and stays so, while all five kinds of client are served through the Service.

# In seconds: the longest that a client may wait, and how long the fault is watched once it is reported.
readonly gray_wait_limit=10 gray_fault_seconds=40
readonly gray_leader_changes=2 gray_databases=4

# Another file leaves 20 of 256 MiB free on one node.
scenario_nearly_full() {
    if ! has_kube; then
        skip 'nearly_full: volumes of this cluster cannot be filled from here'
        return
    fi
    local machine volume before
    create_gray
    own_file_system gray 256m 3
    start_gray_clients
    on_machine "$machine" "fallocate --length \$((\$(df --output=avail --block-size 1 '$volume' | tail -n 1) - 20971520)) '$volume/filler'"
    check 'nearly_full: node, cause and remedy are named' await 60 'it is reported' unlike gray Degraded 'True NodesUnhealthy gray-0 (DiskLow): ?*'
    check 'nearly_full: there is an event' await 30 'there is one' lacks_event DiskLow
    end_gray_clients nearly_full

    before=$(gray_pods_by_age)
    patch_cluster gray '{"log":{"filter":"info,openraft=error"}}'
    check 'nearly_full: a roll goes through' await "$change_limit" 'every pod is new' old_gray_pods "$before"
    check 'nearly_full: it begins with the unhealthy node' test "$(gray_pods_by_age | head -n 1 | cut -d ' ' -f 1)" = gray-0
    on_machine "$machine" "rm '$volume/filler'"
    delete_gray
}

# One pod reaches no other. Its kubelet still probes it, and the Redis and SQS clients on this machine still reach it.
scenario_isolated() {
    if ! has_kube; then
        skip 'isolated: pods of this cluster cannot be cut off from here'
        return
    fi
    local start before
    create_gray
    start_gray_clients
    start=$(now)
    cut_off gray-0
    check 'isolated: it leaves the Service' await 60 'it has left' gray_endpoints_unlike 'gray-1 gray-2'
    figure isolated_to_unready "$(since "$start")" s
    end_gray_clients isolated

    cut_off gray-1
    check 'isolated: without a majority no pod is ready' await 60 'none is' gray_endpoints_unlike ''
    check 'isolated: the status says why' await 90 'it does' unlike gray Degraded 'True QuorumLost *'
    if [[ -x $PLUGIN ]]; then
        check 'isolated: the plugin still answers' grep --quiet 'NO MAJORITY' <(
            timeout 60 "$PLUGIN" --namespace "$namespace" --cluster gray status)
    else
        skip 'isolated: PLUGIN names no program'
    fi
    before=$(gray_pods_by_age)
    patch_cluster gray '{"log":{"filter":"info,openraft=error"}}'
    # The cut goes by address, so it ends with the old pods.
    check 'isolated: a roll begins although no pod is ready' await $((2 * change_limit)) 'every pod is new' old_gray_pods "$before"
    kube heal
    delete_gray
}

create_gray() {
    local database of='"clusterRef":{"name":"gray"}'
    apply_cluster gray "{\"lockShards\":8,\"protocols\":{\"sqs\":true,\"redis\":true},$small}"
    apply SyncUser gray-app "{$of,"'"permissions":[{"service":"cache","verbs":["use"]},{"service":"queue","verbs":["use"]}]}'
    apply SyncQueue gray-jobs "{$of,"'"deadLetter":{"maxDeliveries":1000}}'
    for ((database = 0; database < gray_databases; database++)); do
        apply SyncCache "redis-$database" "{$of,"'"oneShard":true}'
    done
    await "$create_limit" 'gray is as wanted' unsettled gray 3
    for database in $(gray_objects); do
        becomes "$database" AsWanted
    done
}
gray_objects() { echo syncuser/gray-app syncqueue/gray-jobs && seq --format 'synccache/redis-%g' 0 $((gray_databases - 1)); }
# The fault has ended by now.
delete_gray() {
    check "$scenario: the cluster recovers by itself" becomes synccluster/gray AsWanted
    gray_objects | xargs kubectl --namespace "$namespace" delete --timeout 60s synccluster/gray >/dev/null
    await 60 'its pods are gone' pods_of gray
}

start_gray_clients() {
    LOAD_CLIENTS=2 start_load gray
    start_probes gray
    # At a node that stays healthy.
    client_pod leaders "$CLI_IMAGE" "gray-2.gray-peers.$namespace.svc:7400" gray-admin-tls "$shown" \
        --only-endpoints --output json status --watch | quietly k create --filename -
    await 60 'gray-0 leads its share of a settled cluster' gray_0_idle
    watched_before=$(k logs leaders | wc --lines)
    entry gray-app ca.crt >"$logs/gray-ca.crt"
    entry gray-app token >"$logs/gray-token"
    python3 e2e/kube/protocol_probes.py "$(entry gray-app host)" "$(k get service gray --output 'jsonpath={.spec.clusterIP}')" \
        "$logs/gray-ca.crt" "$logs/gray-token" gray-jobs "$gray_databases" >"$logs/protocols.log" 2>&1 &
    # They end with the scenario, however that ends.
    servers+=($!)
    await 60 'Redis and SQS clients are served' grep --quiet 'every client is served' "$logs/protocols.log"
}
gray_0_idle() {
    k logs leaders --tail 1 | jq --slurp --raw-output '.[0]
        | select((.settled and any(.nodes[]; .name == "gray-0" and .shards_led > 0)) | not) | "not yet"'
}

# end_gray_clients NAME: keeps the fault on, and judges what the clients saw. The fault is still on afterwards.
end_gray_clients() {
    local service seconds changes clients=${servers[-1]}
    sleep "$gray_fault_seconds"
    k logs leaders | tail -n "+$watched_before" >"$logs/leaders.log"
    quietly k delete pod leaders --grace-period 1
    stop_servers
    wait "$clients" || true
    check "$1: no request of the SDK fails" end_probes "$1"
    check "$1: locks, queue and cache have no violations" end_load
    check "$1: Redis and SQS have no violations" grep --quiet '^figure violations 0 ' "$logs/protocols.log"
    for service in locks queue cache redis sqs; do
        seconds=$(awk -v name="${service}_gap" '$2 == name { print $3 }' "$logs/probes.log" "$logs/protocols.log")
        check "$1: $service waits at most $gray_wait_limit s (${seconds:-?} s)" at_most "$seconds" "$gray_wait_limit"
    done
    sed -nE "s/^figure (redis|sqs)_/figure $1_\1_/p" "$logs/protocols.log"
    changes=$(jq --slurp '[.[].shards[] | select(.leader != null)] | group_by(.shard)
        | map(map([.term, .leader]) | unique | length - 1) | max' "$logs/leaders.log")
    figure "$1_leader_changes" "$changes" count
    check "$1: a shard changes its leader at most $gray_leader_changes times" at_most "$changes" "$gray_leader_changes"
    check "$1: gray-0 leads nothing" quietly jq --exit-status --slurp \
        '.[-1].nodes[] | select(.name == "gray-0") | .shards_led == 0' "$logs/leaders.log"
}

lacks_event() { [[ -n $(k get events --field-selector "involvedObject.name=gray,reason=$1" --output name) ]] || echo 'none yet'; }
# gray_endpoints_unlike 'POD...': the pods to which the Service leads.
gray_endpoints_unlike() {
    k get endpointslices --selector kubernetes.io/service-name=gray --output json | jq --raw-output --arg wanted "$1" \
        '[.items[].endpoints[]? | select(.conditions.ready) | .targetRef.name] | sort | join(" ") | select(. != $wanted) | "[\(.)]"'
}
gray_pods_by_age() {
    k get pods --selector app.kubernetes.io/instance=gray,statefulset.kubernetes.io/pod-name --output json |
        jq --raw-output '.items | sort_by(.metadata.creationTimestamp)[] | "\(.metadata.name) \(.metadata.uid)"'
}
# old_gray_pods BEFORE
old_gray_pods() { comm -12 <(sort <<<"$1") <(gray_pods_by_age | sort) && unsettled gray 3; }
