# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# To be sourced by e2e/kube/run: clients in pods, which judge every answer that they get.

# What is loaded besides locks. With LOADS='' the gaps that are measured depend less on the machines.
read -ra other_loads <<<"${LOADS-queue cache}"

# start_load CLUSTER [ARGUMENTS-FOR-LOCKS...]: clients of locks, a queue and the cache. They share a machine, so that
# another can be stopped: `load_machine`, if that is set.
start_load() {
    local service load_machine=${load_machine:-} how=(--seconds 1800 --clients "${LOAD_CLIENTS:-16}")
    loaded_cluster=$1 loaded_name=load-$RANDOM
    start_load_in load "$@" "${how[@]}"
    load_machine=$(machine_of load)
    for service in "${other_loads[@]}"; do
        # Each endpoint is a connection of its own, which the Service leads to any node.
        start_load_in "load-$service" "$1" --service "$service" --name "$loaded_name" --endpoints "$1:7400,$1:7400" "${how[@]}"
    done
}
# start_load_in POD CLUSTER ARGUMENTS...
start_load_in() {
    local pod=$1 cluster=$2
    shift 2
    quietly k delete pod "$pod" --ignore-not-found --grace-period 1
    # With a share of the processors like a node's, or its own waiting would count as a gap.
    client_pod "$pod" "$LOAD_IMAGE" "$cluster:7400" "$cluster-admin-tls" "$shown" load --endpoints "$cluster:7400" "$@" |
        jq --arg machine "${load_machine:-}" '.spec.nodeName = $machine | .spec.containers[0].resources.requests.cpu = "100m"' |
        quietly k create --filename -
    await 60 "$pod is served" load_begins "$pod"
}
load_begins() {
    local log
    log=$(k logs "$1")
    [[ $log == *'every shard grants'* ]] || echo "not yet: $log"
}

# Ends what `start_load` began; fails unless every service was without a violation.
end_load() {
    local service ending endings=() code=0
    for service in "${other_loads[@]}"; do
        end_service "$service" >"$logs/verdict-$service" 2>&1 &
        endings+=($!)
    done
    end_load_in load || code=1
    for ending in "${endings[@]}"; do
        wait "$ending" || code=1
    done
    for service in "${other_loads[@]}"; do
        sed "s/^figure /figure ${service}_/" "$logs/verdict-$service"
    done
    return "$code"
}
end_service() {
    local kind=(queue)
    [[ $1 == queue ]] || kind=(cache ns)
    end_load_in "load-$1" && cli "$loaded_cluster" "${kind[@]}" rm "$loaded_name"
}
# end_load_in POD: ends a load and prints what it found; fails if that is a violation, or nothing.
end_load_in() {
    local pod=$1
    local log=$logs/$pod.log
    rm -f "$log"
    # The pod goes when its program has ended, which SIGTERM asks it to: what it prints is kept before.
    k logs "$pod" --follow >"$log" 2>/dev/null &
    local follows=$!
    await 60 'the log of the load is followed' test -s "$log"
    quietly k delete pod "$pod" --grace-period 200 --wait=false
    wait "$follows" || true
    grep '^figure' "$log" || { echo 'the load ended without a verdict:' && tail "$log"; }
    grep --ignore-case '^violation' "$log" | head || true
    [[ $(awk '$1 == "figure" && $2 == "violations" { print $3 }' "$log") == 0 ]]
}

# start_probes CLUSTER: one light client of each service, which measures how long it is not served.
start_probes() {
    favour_pods
    start_load_in probes "$1" --service gaps --name "probes-$RANDOM" --seconds 1800
}
# end_probes NAME [SERVICE=GOAL...]: prints their longest gaps; fails if a request has failed, or a gap is far too long.
end_probes() {
    local service goal seconds code=0
    end_load_in probes | grep --invert-match '^figure' || true
    for service in locks queue cache; do
        seconds=$(awk -v name="${service}_gap" '$2 == name { print $3 }' "$logs/probes.log")
        [[ -n $seconds ]] || return 1
        goal=$(printf '%s\n' "${@:2}" | sed -n "s/^$service=//p")
        if [[ -n $goal ]]; then
            judge "${1}_${service}_gap" "$seconds" s "$goal" || code=1
        else
            figure "${1}_${service}_gap" "$seconds" s
        fi
    done
    return "$code"
}

# Of the last load, in seconds: the longest time that a shard did not grant.
gap() { awk '$1 == "figure" && $2 == "longest_gap" { print $3 }' "$logs/load.log"; }
