# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Storage classes that are mistyped, corrected and changed.

scenario_storage_class() {
    local second=second-$RANDOM default
    local resources='"resources":{"requests":{"cpu":"100m","memory":"64Mi"}}'
    local single='"nodes":1,"replicationFactor":1,"shards":1' typo='"storage":{"size":"1Gi","storageClassName":"standrad"}'
    apply_cluster trio "{\"shards\":2,\"lockShards\":2,$resources,$typo}"
    apply_cluster solo "{$single,$resources,$typo}"
    provide_volumes "$second" 5
    default=$(k get pvc donor-0 --output 'jsonpath={.spec.storageClassName}')

    await 60 'trio has its claims' other_classes trio standrad 3
    set_class trio "$second"
    await "$create_limit" 'trio starts with the corrected class' unsettled trio 3
    await 90 'the condition names the class' unlike solo Degraded 'True PodStuck *standrad*'
    quietly k delete synccluster solo --cascade=foreground --timeout 60s
    apply_single solo

    start_load trio --sessions-survive
    record_degraded trio
    set_class trio "$default"

    await "$create_limit" 'solo starts in spite of its retained claim' unsettled solo 1
    set_class solo fats
    cli solo queue create kept
    await 60 'the extra pod has a claim' quietly k get pvc data-solo-1
    set_class solo "$second"

    await "$change_limit" 'trio has moved' other_classes trio "$default" 3
    await "$change_limit" 'trio is as wanted' unsettled trio 3
    check 'storage class: never Degraded' never_degraded trio
    check 'storage class: no violations, and no session is lost' end_load
    figure storage_class_longest_gap "$(gap)" s
    if (($(usable_machines | wc --lines) >= 3)); then
        check 'storage class: the nodes are still apart' tolerates trio
    fi
    quietly k delete synccluster trio

    await "$change_limit" 'solo has moved' other_classes solo "$second" 1
    await "$change_limit" 'solo is as wanted' unsettled solo 1
    check 'storage class: a single node keeps its data' quietly cli solo queue describe kept

    quietly k delete synccluster solo --cascade=foreground --timeout 60s
    quietly k delete pvc data-trio-{0..2} donor-{0..4} --wait=false
    quietly k delete secret trio-ca --ignore-not-found
    quietly kubectl delete pv --selector "lockstep-e2e=$namespace" --wait=false
}

set_class() { patch_cluster "$1" "{\"storage\":{\"storageClassName\":\"$2\"}}"; }
# other_classes CLUSTER CLASS COUNT: prints the classes of its claims, unless there are so many, all of this one.
other_classes() {
    k get pvc --selector "app.kubernetes.io/instance=$1" --output json | jq --raw-output --arg class "$2" --argjson count "$3" \
        '[.items[].spec.storageClassName] | select(length != $count or any(. != $class)) | "classes: \(.)"'
}
# provide_volumes CLASS COUNT: a test cluster has one provisioner, so these borrow the disks of unused claims of its class.
provide_volumes() {
    local at volume
    kubectl get nodes --output json | jq --argjson count "$2" '[.items[] | select(.spec.taints == null) | .metadata.name] as $machines
        | range($count) | {apiVersion: "v1", kind: "PersistentVolumeClaim",
            metadata: {name: "donor-\(.)", annotations: {"volume.kubernetes.io/selected-node": $machines[. % ($machines | length)]}},
            spec: {accessModes: ["ReadWriteOnce"], resources: {requests: {storage: "1Gi"}}}}' | k create --filename - >/dev/null
    for ((at = 0; at < $2; at++)); do
        await 60 "donor-$at is bound" unbound_claim "donor-$at"
        volume=$(k get pvc "donor-$at" --output 'jsonpath={.spec.volumeName}')
        kubectl get pv "$volume" --output json | jq --arg class "$1" --arg name "$1-$at" --arg owner "$namespace" '{apiVersion, kind,
            metadata: {name: $name, labels: {"lockstep-e2e": $owner}},
            spec: (.spec | del(.claimRef) | .storageClassName = $class | .persistentVolumeReclaimPolicy = "Retain")}' |
            kubectl create --filename - >/dev/null
    done
}
unbound_claim() { k get pvc "$1" --output json | jq --raw-output '.status.phase | select(. != "Bound")'; }
