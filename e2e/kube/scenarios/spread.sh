# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# More nodes than machines, and fewer machines than replicas.

scenario_spread() {
    local machine machines labelled=() zone='topology.kubernetes.io/zone'
    mapfile -t machines < <(usable_machines)
    if ((${#machines[@]} < 3)); then
        skip 'spread: it needs three machines'
        return
    fi
    # Affinities about something else: one that every machine meets, and a preference for two of them.
    local linux='{"nodeSelectorTerms":[{"matchExpressions":[{"key":"kubernetes.io/os","operator":"In","values":["linux"]}]}]}'
    local two="[{\"weight\":100,\"preference\":{\"matchExpressions\":[{\"key\":\"kubernetes.io/hostname\",\"operator\":\"In\",\"values\":[\"${machines[0]}\",\"${machines[1]}\"]}]}}]"
    local when=DuringSchedulingIgnoredDuringExecution
    apply_cluster wide "{\"affinity\":{\"nodeAffinity\":{\"required$when\":$linux,\"preferred$when\":$two}},$small}"
    await "$create_limit" 'wide is as wanted' unsettled wide 3
    check 'spread: a preference for two machines does not crowd them' tolerates wide
    k scale synccluster wide --replicas 5 >/dev/null
    await "$change_limit" 'wide has five nodes' unsettled wide 5
    check 'spread: five nodes survive any machine' tolerates wide
    k delete synccluster wide --cascade=foreground --timeout 120s >/dev/null

    for machine in $(kubectl get nodes --selector "!$zone" --output 'jsonpath={.items[*].metadata.name}'); do
        kubectl label node "$machine" "$zone=one" >/dev/null
        labelled+=("$machine")
    done
    apply_cluster flat "{\"nodes\":4,\"shards\":4,$small}"
    await "$create_limit" 'flat is as wanted' unsettled flat 4
    check 'spread: four nodes in one zone survive any machine' await 60 'no shard would stop' stopped_shards flat
    if ((${#labelled[@]} >= ${#machines[@]})); then
        check 'spread: the zone is named' await 60 'it is' unlike flat FaultTolerant 'False ZoneHoldsMajority losing zone one *'
    fi
    for machine in "${labelled[@]}"; do
        kubectl label node "$machine" "$zone-" >/dev/null
    done
    if ((${#labelled[@]} >= ${#machines[@]})); then
        check 'spread: a change of zones is noticed' await 120 'it is' unlike flat FaultTolerant 'True *'
    fi
    k delete synccluster flat --cascade=foreground --timeout 120s >/dev/null

    local confined="\"shards\":1,\"podTemplate\":{\"spec\":{\"nodeSelector\":{\"kubernetes.io/hostname\":\"${machines[0]}\"}}},$small"
    apply_cluster lone "{$confined}"
    check 'spread: a single machine is ready, with a warning' await "$create_limit" 'it is' unlike lone Ready "True *machine ${machines[0]} *"
    k delete synccluster lone --cascade=foreground --timeout 120s >/dev/null
    apply_cluster apart "{\"separation\":\"Machines\",$confined}"
    check 'spread: mandatory separation leaves pods pending' await 120 'it is said' unlike apart Degraded 'True PodStuck *affinity*'
    k delete synccluster apart --timeout 60s >/dev/null
}

usable_machines() { kubectl get nodes --output json | jq --raw-output '.items[] | select(.spec.taints == null) | .metadata.name'; }
# tolerates CLUSTER: the loss of any one machine would stop no shard, and the operator agrees.
tolerates() {
    await 60 'no shard would stop' stopped_shards "$1" && await 60 'no machine is named' unlike "$1" FaultTolerant '@(True|False Zone)*'
}
# stopped_shards CLUSTER: prints each shard that has its majority on one machine, by what the nodes and the pods say.
stopped_shards() {
    local machines status
    machines=$(k get pods --selector "app.kubernetes.io/instance=$1" --output json |
        jq --compact-output '[.items[] | {(.metadata.name): .spec.nodeName}] | add')
    status=$(cli "$1" status --output json) || return
    jq --raw-output --argjson machines "$machines" '([.nodes[] | {(.node_id | tostring): $machines[.name]}] | add) as $of
        | .shards[] | [.replicas[] | select(.voter) | $of[.node_id | tostring]] as $voters
        | select($voters | length == 0 or any(group_by(.)[]; 2 * length >= ($voters | length))) | "shard \(.shard): \($voters)"' <<<"$status"
}
