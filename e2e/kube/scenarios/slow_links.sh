# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Replicas that take long to move, as large shards do: the nodes that serve stay ready, and protected from eviction.

scenario_slow_links() {
    if ! has_kube || [[ ! -x $PLUGIN ]] || ! quietly command -v tc; then
        skip 'slow_links: it needs the plugin, tc, and pods whose links can be slowed down from here'
        return
    fi
    local ctl=("$PLUGIN" --namespace "$namespace" --cluster slow) before
    apply_cluster slow "{\"nodes\":4,\"shards\":4,$small}"
    await "$create_limit" 'slow is as wanted' unsettled slow 4
    quietly "${ctl[@]}" queue create ballast --partitions 4
    head --bytes 36M /dev/urandom | base64 --wrap 32768 | quietly "${ctl[@]}" queue publish ballast
    LOAD_CLIENTS=2 start_load slow
    slow_down slow-{0..3}
    record readiness '{.metadata.name} {.status.conditions[?(@.type=="Ready")].status}' pods --selector app.kubernetes.io/instance=slow

    patch_cluster slow '{"nodes":3}'
    await 60 'replicas move' unlike slow Progressing 'True Draining *'
    check 'slow_links: one eviction is accepted during a scale-down' await 30 'it is' quietly evict slow-3 '[]'
    check 'slow_links: a second one is not' none_evictable slow-{0..2}
    await "$change_limit" 'slow has three nodes' unsettled slow 3
    check 'slow_links: the nodes that stay were always ready' always_ready 'slow-[012]'

    before=$(field slow '.status.nodes[] | select(.name == "slow-2") | .id')
    k delete pvc data-slow-2 --wait=false >/dev/null
    quietly k delete pod slow-2 --grace-period 0 --force
    await "$change_limit" 'slow-2 is another node' same_node slow-2 "$before"
    await 30 'the new pod is ready' pod_unready slow-2
    check 'slow_links: no eviction is accepted during a repair' none_evictable slow-{0,1}
    check 'slow_links: the repair was still under way' condition_is slow Ready 'False *'
    await "$change_limit" 'slow is repaired' unsettled slow 3
    check 'slow_links: the other nodes were always ready' always_ready 'slow-[01]'
    check 'slow_links: no violations' end_load
    k delete synccluster slow --timeout 60s >/dev/null
}

# slow_down POD...: limits what each sends. The limit is in the pod's own network namespace, and ends with it.
slow_down() {
    local pod address process
    for pod in "$@"; do
        address=$(k get pod "$pod" --output 'jsonpath={.status.podIP}')
        for process in $(pgrep --exact lockstep-node) none; do
            if grep --quiet --no-messages --word-regexp --fixed-strings "$address" "/proc/$process/net/fib_trie" &&
                grep --quiet --null-data --line-regexp "HOSTNAME=$pod" "/proc/$process/environ"; then
                break
            fi
        done
        nsenter --target "$process" --net tc qdisc add dev eth0 root tbf rate 8mbit burst 32kb latency 50ms
    done
}
# evict POD JSON-OF-DRY-RUN
evict() {
    printf '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"%s"},"deleteOptions":{"dryRun":%s}}' "$1" "$2" |
        kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename -
}
# none_evictable POD...: asks for all at once, as parallel drains do.
none_evictable() {
    local pod trial trials=() code=0
    for pod in "$@"; do
        refuses 'disruption budget' evict "$pod" '["All"]' &
        trials+=($!)
    done
    for trial in "${trials[@]}"; do
        wait "$trial" || code=1
    done
    return "$code"
}
# always_ready PATTERN-OF-PODS
always_ready() { ! grep "^$1 " "$logs/readiness" | grep --invert-match ' True$'; }
