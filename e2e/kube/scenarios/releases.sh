# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Clusters of earlier releases are upgraded to this build.

scenario_from_d300cc9() {
    # That release repeats deliveries when a leader changes, also among its own nodes.
    upgrade_from d300cc9 2 "$OPERATOR_IMAGE_D300CC9" "$NODE_IMAGE_D300CC9" '' --allow-repeated-receipts
}
scenario_from_38f53c1() {
    upgrade_from 38f53c1 3 "$OPERATOR_IMAGE_38F53C1" "$NODE_IMAGE_38F53C1" '"protocols":{"sqs":true,"redis":true}'
}
scenario_from_7f1a9c18() {
    upgrade_from 7f1a9c18 4 "$OPERATOR_IMAGE_7F1A9C18" "$NODE_IMAGE_7F1A9C18" '"protocols":{"sqs":true,"redis":true}'
}
# The highest cluster version of this build.
newest_version() { sed -n '/ const SUPPORTED:/,/};/s/.* max: ClusterVersion::V\([0-9]*\),/\1/p' libs/model/src/types/cluster_version.rs; }

# upgrade_from COMMIT CLUSTER-VERSION OPERATOR-IMAGE NODE-IMAGE [JSON-OF-FIELDS] [LOAD-OPTION]
# The charts, the operator and the nodes of that release are upgraded as the manual says, rolled back before the cluster
# version is raised, and upgraded again; all under load. It leaves this build installed.
upgrade_from() {
    local commit=$1 version=$2 old_operator=$3 old=$4 before objects newest available=null
    newest=$(newest_version)
    ((newest == version)) || available=$newest
    if [[ -z $old || -z $old_operator ]]; then
        skip "$scenario: NODE_IMAGE_${commit^^} and OPERATOR_IMAGE_${commit^^} name no images of that release"
        return
    fi
    install_release "$commit" "$old_operator" "$old"
    objects=$(chart_objects)
    apply_cluster aged "{$small${5:+,$5}}"
    apply SyncUser aged '{"clusterRef":{"name":"aged"},"permissions":[{"service":"lock","verbs":["use"]}]}'
    apply SyncQueue aged.fifo '{"clusterRef":{"name":"aged"}}'
    apply SyncQueue aged '{"clusterRef":{"name":"aged"}}'
    await "$create_limit" 'aged is as wanted' unsettled aged 3
    becomes syncqueue/aged AsWanted
    becomes syncqueue/aged.fifo AsWanted
    becomes syncuser/aged AsWanted
    # As a program has them that read its Secret once.
    k create secret generic first-credentials --from-file token=<(entry aged token) --from-file ca.crt=<(entry aged ca.crt) >/dev/null
    cli aged queue publish aged --file /etc/os-release
    before=$(kept aged)
    load_option=${6:-} start_load aged --sessions-survive
    helm upgrade "$release-crds" charts/lockstep-crds -n "$crds_namespace" >/dev/null
    patch_cluster aged '{"upgrade":{"holdClusterVersion":true}}'
    move_release "$NODE_IMAGE" held upgrade
    check "$commit: the version is held" versions_are aged "$version $available"
    check "$commit: the chart's objects keep their names" test -z "$(comm -23 <(echo "$objects") <(chart_objects))"
    move_release "$old" back helm rollback "$release" -n "$operator_namespace" --wait --timeout 120s
    check "$commit: its operator is back" test "$(operator_image)" = "$old_operator"
    check "$commit: the first token and CA work after the rollback" use_first_credentials
    upgrade
    patch_cluster aged '{"upgrade":null}'
    check "$commit: the version is $newest after the roll" versions_are aged "$newest null"
    ((newest == version)) || check "$commit: an event says so" await 30 'there is an event' no_event ClusterVersionRaised
    await "$change_limit" 'aged is as wanted' unsettled aged 3
    check "$commit: no volume goes, no node leaves" same_kept aged "$before"
    check "$commit: its SyncQueue is kept" becomes syncqueue/aged AsWanted
    check "$commit: with its message" grep PRETTY_NAME <(cli aged queue consume aged --count 1 --wait 20s)
    check "$commit: so is a FIFO queue with the old default of partitions" becomes syncqueue/aged.fifo AsWanted
    check "$commit: the first token and CA work after the upgrade" use_first_credentials
    if ((newest > version)); then
        before=$(belongings aged)
        patch_cluster aged "{\"image\":\"$old\"}"
        check "$commit: a rollback is refused" await 60 'it is' unlike aged Degraded "True IncompatibleImage *version $newest*"
        check "$commit: no pod was touched" unchanged aged "$before"
    fi
    check "$commit: no violations, no lost sessions" end_load
    start_load aged --sessions-survive
    recreate_pod aged-1
    check "$commit: a deleted pod comes back with the new image" images_are aged "$NODE_IMAGE"
    check "$commit: no violations among upgraded nodes" end_load
    k delete syncqueue/aged{,.fifo} syncuser/aged synccluster/aged --timeout 60s >/dev/null
}
use_first_credentials() { client aged:7400 first-credentials "$bearer" lock run mine -- lockstepctl whoami; }
chart_objects() { helm get manifest "$release" -n "$operator_namespace" | kubectl get --filename - --output name | sort; }
# install_release COMMIT OPERATOR-IMAGE NODE-IMAGE
install_release() {
    local charts=$logs/$1
    remove_lockstep
    mkdir -p "$charts"
    git archive "$1" charts | tar --extract --directory "$charts"
    helm install "$release-crds" "$charts/charts/lockstep-crds" -n "$crds_namespace" --create-namespace >/dev/null
    helm install "$release" "$charts/charts/lockstep" -n "$operator_namespace" --wait --timeout 120s \
        --set "$(helm_values "$2" "$3")" >/dev/null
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
    check "$cluster: it reaches the newest version" versions_are "$cluster" "$(newest_version) null"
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
    figure "${scenario}_roll_$2" "$(since "$start")" s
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
