# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Clusters of earlier releases are upgraded to this build.

# The charts, the operator and the nodes of that release are upgraded as the manual says, rolled back before the cluster
# version is raised, and upgraded again; all under load. It needs a Kubernetes without Lockstep, and leaves this build installed.
scenario_from_d300cc9() {
    if [[ -z $NODE_IMAGE_D300CC9 || -z $OPERATOR_IMAGE_D300CC9 ]]; then
        skip 'from_d300cc9: NODE_IMAGE_D300CC9 and OPERATOR_IMAGE_D300CC9 name no images of that release'
        return
    fi
    local old=$NODE_IMAGE_D300CC9 before
    install_d300cc9
    apply_cluster aged "{$small}"
    apply SyncQueue aged '{"clusterRef":{"name":"aged"}}'
    await "$create_limit" 'aged is as wanted' unsettled aged 3
    becomes syncqueue/aged AsWanted
    cli aged queue publish aged --file /etc/os-release
    before=$(kept aged)
    start_load aged --sessions-survive
    helm upgrade "$release-crds" charts/lockstep-crds -n "$crds_namespace" >/dev/null
    patch_cluster aged '{"upgrade":{"holdClusterVersion":true}}'
    move_release "$NODE_IMAGE" held upgrade
    check 'd300cc9: the version is held' versions_are aged '2 4'
    move_release "$old" back helm rollback "$release" -n "$operator_namespace" --wait --timeout 120s
    check 'd300cc9: its operator is back' test "$(operator_image)" = "$OPERATOR_IMAGE_D300CC9"
    upgrade
    patch_cluster aged '{"upgrade":null}'
    check 'd300cc9: the version is raised after the roll' versions_are aged '4 null'
    check 'd300cc9: an event says so' await 30 'there is an event' no_event ClusterVersionRaised
    await "$change_limit" 'aged is as wanted' unsettled aged 3
    check 'd300cc9: no volume goes, no node leaves' same_kept aged "$before"
    check 'd300cc9: its SyncQueue is kept' becomes syncqueue/aged AsWanted
    check 'd300cc9: with its message' grep PRETTY_NAME <(cli aged queue consume aged --count 1 --wait 20s)
    before=$(belongings aged)
    patch_cluster aged "{\"image\":\"$old\"}"
    check 'd300cc9: a rollback is refused' await 60 'it is' unlike aged Degraded 'True IncompatibleImage *version 4*'
    check 'd300cc9: no pod was touched' unchanged aged "$before"
    check 'd300cc9: no violations, no lost sessions' end_load
    recreate_pod aged-1
    check 'd300cc9: a deleted pod comes back with the new image' images_are aged "$NODE_IMAGE"
    k delete syncqueue/aged synccluster/aged --timeout 60s >/dev/null
}
install_d300cc9() {
    local charts=$logs/d300cc9
    if quietly kubectl get crd syncclusters.lockstep.dev; then
        clean_up
    fi
    mkdir -p "$charts"
    git archive d300cc9 charts | tar --extract --directory "$charts"
    helm install "$release-crds" "$charts/charts/lockstep-crds" -n "$crds_namespace" --create-namespace >/dev/null
    helm install "$release" "$charts/charts/lockstep" -n "$operator_namespace" --wait --timeout 120s \
        --set "$(helm_values "$OPERATOR_IMAGE_D300CC9" "$NODE_IMAGE_D300CC9")" >/dev/null
    quietly kubectl create namespace "$namespace"
}
operator_image() { kubectl -n "$operator_namespace" get deployment "$release" --output 'jsonpath={.spec.template.spec.containers[0].image}'; }

# The cluster keeps its image until a full stop is allowed, and a lock is held throughout.
scenario_from_7544b96() {
    if [[ -z $NODE_IMAGE_7544B96 || -z $CLI_IMAGE_7544B96 ]]; then
        skip 'from_7544b96: NODE_IMAGE_7544B96 and CLI_IMAGE_7544B96 name no images of that release'
        return
    fi
    local before
    found_first first
    before=$(belongings first)
    patch_cluster first '{"image":null}'
    check '7544b96: it says why it waits' becomes synccluster/first FullStopRequired
    check '7544b96: no pod was touched' unchanged first "$before"
    recreate_pod first-1
    check '7544b96: a deleted pod comes back with the old image' images_are first "$NODE_IMAGE_7544B96"
    stop_and_upgrade first
}

# The operator of d300cc9 has rolled one pod into its own image, which has damaged the volume.
scenario_stranded() {
    if [[ -z $NODE_IMAGE_7544B96 || -z $CLI_IMAGE_7544B96 || -z $NODE_IMAGE_D300CC9 ]]; then
        skip 'stranded: it needs the images of both releases'
        return
    fi
    found_first stranded "$NODE_IMAGE_D300CC9"
    check 'stranded: it says why the pod fails' await 60 'it does' unlike stranded Degraded 'True FullStopRequired pod 2 *'
    check 'stranded: the template has the old image again' \
        test "$(k get statefulset stranded --output 'jsonpath={.spec.template.spec.containers[0].image}')" = "$NODE_IMAGE_7544B96"
    stop_and_upgrade stranded
}

# found_first CLUSTER [IMAGE]: a cluster of 7544b96 with a held lock, as older operators leave it; its last pod is rolled
# into IMAGE.
found_first() {
    local cluster=$1 hold=(lock run --ttl 10m held --)
    apply_cluster "$cluster" "{\"image\":\"$NODE_IMAGE_7544B96\",$small}"
    await "$create_limit" "$cluster is as wanted" unsettled "$cluster" 3
    # Its command waits for the same lock, so it never ends.
    plain_pod holder "$CLI_IMAGE_7544B96" "$cluster" "${hold[@]}" lockstepctl "${hold[@]}" lockstepctl version |
        quietly k create --filename -
    await 60 'the lock is held' quietly old_cli "$cluster" lock validate held 1
    scale_operator 0
    k get statefulset "$cluster" --output json | jq --arg image "${2:-$NODE_IMAGE_7544B96}" '
        del(.status, .spec.volumeClaimTemplates[0].metadata.annotations)
        | .metadata |= {name, labels, ownerReferences, annotations: (.annotations | {"lockstep.dev/shards", "lockstep.dev/replication-factor"})}
        | .spec.template.spec.containers[0].image = $image' >"$logs/set.json"
    quietly k delete statefulset "$cluster" --cascade=orphan --timeout 60s
    quietly k apply --server-side --field-manager lockstep-operator --filename "$logs/set.json"
    quietly k annotate pvc --selector "app.kubernetes.io/instance=$cluster" \
        lockstep.dev/{cluster-id,cluster-version,image,shards,replication-factor}-
    if (($# > 1)); then
        quietly k delete pod "$cluster-2" --timeout 90s
        await 60 'the pod has crashed' not_crashed "$cluster-2"
        patch_cluster "$cluster" '{"image":null}'
    fi
    scale_operator 1
}
not_crashed() { (($(k get pod "$1" --output 'jsonpath={.status.containerStatuses[0].restartCount}') > 0)); }
scale_operator() {
    quietly kubectl -n "$operator_namespace" scale deployment "$release" --replicas "$1"
    await 60 "$1 operators are ready" operators_missing "$1"
    (($1 > 0)) || await 60 'the operator is gone' operators --output name
}

# stop_and_upgrade CLUSTER: the operator is killed in the middle.
stop_and_upgrade() {
    local cluster=$1 start before
    before=$(kept "$cluster") start=$(now)
    patch_cluster "$cluster" '{"upgrade":{"allowFullStop":true}}'
    await 60 'the full stop begins' field "$cluster" 'select(.status.currentNodes != 0 and .status.clusterVersion == 1) | .status.phase'
    quietly operators_delete --grace-period 0 --force
    check "$cluster: it reaches version 4" versions_are "$cluster" '4 null'
    await "$change_limit" "$cluster is as wanted" unsettled "$cluster" 3
    figure "${cluster}_full_stop_to_settled" "$(since "$start")" s
    check "$cluster: every pod has the new image" images_are "$cluster" "$NODE_IMAGE"
    check "$cluster: no volume goes, no node leaves" same_kept "$cluster" "$before"
    check "$cluster: the old client finds the lock held, in plain text" old_cli "$cluster" lock validate held 1
    check "$cluster: the holder still runs" test "$(running holder)" = Running
    quietly k delete pod holder --grace-period 1
    k delete synccluster "$cluster" --timeout 60s >/dev/null
}

# plain_pod NAME IMAGE CLUSTER ARGUMENTS...: the manifest of a client without TLS.
plain_pod() { client_pod "$1" "$2" "$3:7400" none '{}' "${@:4}" | jq 'del(.spec.volumes, .spec.containers[0].volumeMounts)'; }
old_cli() { plain_pod "cli-$RANDOM" "$CLI_IMAGE_7544B96" "$@" | run_pod; }

# move_release IMAGE FIGURE COMMAND...: the command changes the operator's release, which rolls aged to this image.
move_release() {
    local start
    start=$(now)
    "${@:3}"
    images_are aged "$1"
    await "$change_limit" 'aged is as wanted' unsettled aged 3
    figure "roll_$2" "$(since "$start")" s
}
images_are() { await "$change_limit" "every pod of $1 runs $2" other_images "$@"; }
other_images() {
    k get pods --selector "app.kubernetes.io/instance=$1" --output json |
        jq --compact-output --arg image "$2" '[.items[].spec.containers[0].image] | select(. != [$image, $image, $image])'
}
# versions_are CLUSTER 'VERSION AVAILABLE'
versions_are() {
    await "$change_limit" "$1 has the versions $2" \
        field "$1" "\"\(.status.clusterVersion) \(.status.availableClusterVersion)\" | select(. != \"$2\")"
}
recreate_pod() {
    quietly k delete pod "$1" --timeout 90s
    await "$change_limit" "$1 is back" pod_unready "$1"
}
