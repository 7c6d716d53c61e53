# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A cluster of the last release is upgraded to this build by a full stop, and one of this build rolls to the next version.

# The longest that the full stop may keep clients waiting, in seconds.
readonly pause_goal=45

# The charts, the operator and the nodes of that release are upgraded as the manual says, while its own clients use them.
# It leaves this build installed.
scenario_from_46cadaa1() {
    if [[ -z $TAG_46CADAA1 ]]; then
        skip "$scenario: TAG_46CADAA1 names no images of that release"
        return
    fi
    local objects before token held
    as_released install_release 46cadaa1
    objects=$(chart_objects)
    as_released fill_aged
    as_released start_load aged
    before=$(belongings aged) token=$(as_released token aged) held=$(held_token)

    helm upgrade "$release-crds" charts/lockstep-crds -n "$crds_namespace" >/dev/null
    upgrade
    check "upgrade: the chart's objects keep their names" test -z "$(comm -23 <(echo "$objects") <(chart_objects))"
    check 'upgrade: the cluster says why it waits' becomes synccluster/aged FullStopRequired
    condition aged Degraded
    use_waiting_cluster
    check 'upgrade: neither the StatefulSet nor a pod was touched' unchanged aged "$before"

    before=$(kept aged)
    stop_and_upgrade
    check 'upgrade: no volume goes, no node leaves' same_kept aged "$before"
    check 'upgrade: the lock is still held' test "$(held_token)" = "$held"
    check 'upgrade: its holder still runs' test "$(running holder)" = Running
    check 'upgrade: tokens rise' test "$(as_released token aged)" -gt "$token"
    check 'upgrade: nothing confirmed is lost, and the old clients go on' end_load
    judge_pause
    check_aged
    quietly k delete pod holder --grace-period 1
    k delete syncqueue/aged{,.fifo} syncqueue/waiting syncuser/{aged,waiting} syncbackup/first synccluster/aged --timeout 60s >/dev/null
    quietly k delete pvc/backups secret/first-credentials --wait=false
}

# as_released COMMAND...: with the images of the last release.
as_released() {
    local tag=$TAG_46CADAA1
    NODE_IMAGE=${NODE_IMAGE%:*}:$tag OPERATOR_IMAGE=${OPERATOR_IMAGE%:*}:$tag CLI_IMAGE=${CLI_IMAGE%:*}:$tag \
        LOAD_IMAGE=${LOAD_IMAGE%:*}:$tag "$@"
}
# install_release COMMIT
install_release() {
    local charts=$logs/$1
    remove_lockstep
    mkdir -p "$charts"
    git archive "$1" charts | tar --extract --directory "$charts"
    helm install "$release-crds" "$charts/charts/lockstep-crds" -n "$crds_namespace" --create-namespace >/dev/null
    helm install "$release" "$charts/charts/lockstep" -n "$operator_namespace" --wait --timeout 120s \
        --set "$(helm_values)" >/dev/null
    quietly kubectl create namespace "$namespace"
}
chart_objects() { helm get manifest "$release" -n "$operator_namespace" | kubectl get --filename - --output name | sort; }

readonly of_aged='"clusterRef":{"name":"aged"}' uses_locks='"permissions":[{"service":"lock","verbs":["use"]}]'
# The cluster aged, with a user, queues, a message and a held lock.
fill_aged() {
    local hold=(lock run --ttl 10m held --)
    apply_cluster aged "{$small,"'"protocols":{"sqs":true,"redis":true}}'
    apply SyncUser aged "{$of_aged,$uses_locks}"
    apply SyncQueue aged.fifo "{$of_aged}"
    apply SyncQueue aged "{$of_aged}"
    await "$create_limit" 'aged is as wanted' unsettled aged 3
    becomes syncqueue/aged AsWanted
    becomes syncqueue/aged.fifo AsWanted
    becomes syncuser/aged AsWanted
    # As a program has them that read its Secret once.
    k create secret generic first-credentials --from-file token=<(entry aged token) --from-file ca.crt=<(entry aged ca.crt) >/dev/null
    cli aged queue publish aged --file /etc/os-release
    # Its command waits for the same lock, so it never ends.
    client_pod holder "$CLI_IMAGE" aged:7400 aged-admin-tls "$shown" "${hold[@]}" lockstepctl "${hold[@]}" lockstepctl version |
        quietly k create --filename -
    await 60 'the lock is held' quietly held_token
}
held_token() { as_released cli aged --output json lock show held | jq --exit-status '[.. | .token? | numbers] | max'; }

# What the new operator still does for a cluster that waits for its full stop.
use_waiting_cluster() {
    patch_cluster aged '{"log":{"filter":"info,openraft=error"}}'
    apply SyncUser waiting "{$of_aged,$uses_locks}"
    apply SyncQueue waiting "{$of_aged}"
    sed 's/{name: demo}/{name: aged}/' examples/kubernetes/backup.yaml | k apply --filename - >/dev/null
    k delete syncbackupschedule nightly >/dev/null
    k delete secret aged-client-tls >/dev/null
    check 'waiting: a user is created' becomes syncuser/waiting AsWanted
    check 'waiting: a queue is created' becomes syncqueue/waiting AsWanted
    check 'waiting: a backup is taken' becomes syncbackup/first Completed
    check 'waiting: certificates are issued' await 90 'the Secret is back' quietly k get secret aged-client-tls
    check 'waiting: a new spec waits too' becomes synccluster/aged FullStopRequired
}

stop_and_upgrade() {
    local start
    start=$(now)
    patch_cluster aged '{"upgrade":{"allowFullStop":true}}'
    images_are aged "$NODE_IMAGE"
    await "$change_limit" 'aged is as wanted' unsettled aged 3
    figure upgrade_allowed_to_settled "$(since "$start")" s
    check 'upgrade: an event says so' await 30 'there is an event' no_event FullStopStarted
    check 'upgrade: the cluster has the newest version' versions_are aged "$(cluster_version) null"
}
# The highest cluster version that this build's users get.
cluster_version() {
    client_pod version "$NODE_IMAGE" unused aged-admin-tls '{}' version | jq 'del(.spec.containers[0].env)' | run_pod | jq .max_cluster_version
}
# The longest that any service of the last load did not serve.
judge_pause() {
    local pause
    pause=$(awk '$1 == "figure" && $2 == "longest_gap" { print $3 }' "$logs"/load{,-queue,-cache}.log | sort --general-numeric-sort | tail -n 1)
    judge kubernetes_upgrade_pause "$pause" s "$pause_goal" || true
    check "upgrade: service pauses for at most $pause_goal s" at_most "$pause" "$pause_goal"
}

check_aged() {
    local before
    check 'upgrade: its nodes get no memory limit' test -z "$(k get pod aged-0 --output 'jsonpath={.spec.containers[0].resources.limits.memory}')"
    check 'upgrade: its SyncQueue is kept' becomes syncqueue/aged AsWanted
    check 'upgrade: with its message' grep PRETTY_NAME <(as_released cli aged queue consume aged --count 1 --wait 20s)
    check 'upgrade: so is its FIFO queue' becomes syncqueue/aged.fifo AsWanted
    check 'upgrade: the first token and CA work' \
        as_released client aged:7400 first-credentials "$bearer" lock run mine -- lockstepctl whoami
    before=$(belongings aged)
    patch_cluster aged "{\"image\":\"${NODE_IMAGE%:*}:$TAG_46CADAA1\"}"
    check 'upgrade: a rollback is refused' await 60 'it is' unlike aged Degraded 'True IncompatibleImage *'
    check 'upgrade: and touches no pod' unchanged aged "$before"
}

# A roll to a release with a higher cluster version is held, rolled back, repeated and finalized; all under load.
scenario_next_version() {
    if [[ -z $NEXT_VERSION_IMAGE ]]; then
        skip "$scenario: NEXT_VERSION_IMAGE names no image that supports the next cluster version"
        return
    fi
    local version before
    apply_cluster rolled "{$small,"'"upgrade":{"holdClusterVersion":true}}'
    await "$create_limit" 'rolled is as wanted' unsettled rolled 3
    version=$(field rolled .status.clusterVersion) before=$(kept rolled)
    start_load rolled --sessions-survive
    roll_to "$NEXT_VERSION_IMAGE"
    check 'next version: it is held' versions_are rolled "$version $((version + 1))"
    roll_to "$NODE_IMAGE"
    check 'next version: the rollback raises nothing' versions_are rolled "$version null"
    patch_cluster rolled '{"upgrade":null}'
    roll_to "$NEXT_VERSION_IMAGE"
    check 'next version: it is raised after the roll' versions_are rolled "$((version + 1)) null"
    check 'next version: an event says so' await 30 'there is an event' no_event ClusterVersionRaised
    check 'next version: no volume goes, no node leaves' same_kept rolled "$before"
    before=$(belongings rolled)
    patch_cluster rolled '{"image":null}'
    check 'next version: a rollback is refused' await 60 'it is' unlike rolled Degraded "True IncompatibleImage *version $((version + 1))*"
    check 'next version: no pod was touched' unchanged rolled "$before"
    check 'next version: no violations, no lost sessions' end_load
    k delete synccluster rolled --timeout 60s >/dev/null
}
roll_to() {
    patch_cluster rolled "{\"image\":\"$1\"}"
    images_are rolled "$1"
    await "$change_limit" 'rolled is as wanted' unsettled rolled 3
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
