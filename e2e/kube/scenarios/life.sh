# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A cluster is made, used, stopped, and deleted.

scenario_install() {
    local start chart
    for chart in charts/lockstep-crds charts/lockstep; do
        check "helm lint $chart" helm lint "$chart"
    done
    if quietly helm status "$release" -n "$operator_namespace"; then
        clean_up
    fi
    start=$(now)
    install_charts
    figure install "$(since "$start")" s
    check 'the definition explains itself' explains
    check 'helm template knows the budget and the policy by the version alone' test "$({
        helm template "$release" charts/lockstep --kube-version 1.30.0 --set replicas=2
        helm template "$release-crds" charts/lockstep-crds --kube-version 1.30.0
    } | grep --count --line-regexp -e 'apiVersion: policy/v1' -e 'kind: ValidatingAdmissionPolicy')" = 2
    check 'helm template renders the definitions as installed' renders_as_installed "$release-crds" charts/lockstep-crds
    check 'helm template renders the operator as installed' renders_as_installed "$release" charts/lockstep --set "$(helm_values)"
}
install_charts() {
    quietly kubectl create namespace "$namespace" || true
    [[ -n $lane ]] || helm install "$release-crds" charts/lockstep-crds -n "$crds_namespace" --create-namespace >/dev/null
    helm install "$release" charts/lockstep -n "$operator_namespace" --create-namespace --set "$(helm_values)" --wait --timeout 120s >/dev/null
}
# renders_as_installed RELEASE CHART [OPTION...]: as Argo CD and Flux render it, with no more than the version.
renders_as_installed() {
    local version
    version=$(kubectl version --output json | jq --raw-output .serverVersion.gitVersion)
    diff --ignore-blank-lines <(helm get manifest "$1" -n "$operator_namespace") \
        <(helm template "$@" -n "$operator_namespace" --kube-version "$version")
}
explains() { await 20 'kubectl explain answers' unexplained; }
unexplained() { [[ $(kubectl explain synccluster.spec.raft.heartbeatMs) == *milliseconds* ]] || echo 'no answer'; }

scenario_create() {
    local start took
    start=$(now)
    apply_demo
    await "$create_limit" 'demo is available' unlike demo Available 'True *'
    took=$(since "$start")
    judge create_to_available "$took" s "$create_goal"
    await "$create_limit" 'demo is as wanted' unsettled demo 3
    figure create_to_settled "$(since "$start")" s
    check 'create: it is ready' k wait --for condition=Ready synccluster/demo --timeout 30s
    check 'create: a node has a memory limit, and the request that was asked for' \
        test "$(k get pod demo-0 --output 'jsonpath={.spec.containers[0].resources.limits.memory} {.spec.containers[0].resources.requests.memory}')" = '1Gi 64Mi'
    check 'create: the token of Prometheus reads the status' quietly client demo:7400 demo-monitor-token "$bearer" status
    check 'create: and takes no lock' refuses 'may not' client demo:7400 demo-monitor-token "$bearer" lock run hello -- lockstepctl version
    k get synccluster demo
}

# With locks in all shards, their load notices any shard that stops.
apply_demo() { apply_cluster demo "{\"lockShards\":8,\"replaceLostNodesAfter\":\"20s\",$small}"; }
create_demo() {
    apply_demo
    await "$create_limit" 'demo is as wanted' unsettled demo 3
}

scenario_lock() {
    check 'a lock is taken from a pod' cli demo lock run hello -- lockstepctl --endpoints demo:7400 lock show hello
}

scenario_plugin() {
    if [[ ! -x $PLUGIN ]]; then
        skip 'plugin: PLUGIN names no program'
        return
    fi
    check 'plugin: the status comes through the API server' plugin_status
    # shellcheck disable=SC2016 # the command below expands it
    check 'plugin: a lock is held while a command runs here' \
        plugin lock run nightly -- sh -c 'test "$LOCKSTEP_TOKEN" -gt 0'
    check 'plugin: exit codes are those of lockstepctl' plugin_fails
    check 'plugin: logs come from every node' test "$(plugin logs --tail 1 | cut -d ' ' -f 1 | sort | xargs)" = 'demo-0 demo-1 demo-2'
    check 'plugin: the console is served here' plugin_console
    plugin_changes
}
plugin_console() {
    local address page server
    exec 3< <(exec timeout 60 "$PLUGIN" --namespace "$namespace" --cluster demo console --port 0)
    server=$!
    read -r address <&3
    page=$(curl --cacert <(entry demo-admin-tls ca.crt) --silent --fail --compressed --noproxy '*' "$address")
    kill "$server"
    exec 3<&-
    [[ $page == *Lockstep* ]]
}
plugin_changes() {
    local before plugin=("$PLUGIN" --namespace "$namespace" --cluster sleepy)
    apply_cluster sleepy "{\"replicationFactor\":1,\"nodes\":1,\"shards\":1,$small}"
    await "$create_limit" 'sleepy is as wanted' unsettled sleepy 1
    before=$(kept sleepy)
    "${plugin[@]}" restart
    check 'plugin: restart makes the pod anew' await "$change_limit" 'it is new' not_new sleepy-0
    "${plugin[@]}" hibernate on
    check 'plugin: it hibernates' await 120 'its pods are gone' pods_of sleepy
    "${plugin[@]}" hibernate off
    await "$change_limit" 'sleepy is as wanted' unsettled sleepy 1
    check 'plugin: it wakes with its data' same_kept sleepy "$before"
    k delete synccluster sleepy --timeout 60s >/dev/null
}
not_new() { [[ $(k get pod "$1" --output 'jsonpath={.metadata.annotations}') == *restartedAt* ]] || echo 'not yet'; }
plugin() { timeout 60 "$PLUGIN" --namespace "$namespace" --cluster demo "$@"; }
plugin_status() { [[ $(plugin status --output json | jq '.nodes | length') == 3 ]]; }
plugin_fails() {
    local code=0
    plugin lock run nightly -- sh -c 'exit 42' || code=$?
    ((code == 42))
}

scenario_stop() {
    start_load demo
    patch_cluster demo '{"state":"Stopped"}'
    await 120 'demo has stopped' podless
    check 'stop: no image is said to run' await 30 'the status names none' field demo '.status.currentImage // empty'
    check 'stop: volumes stay' test "$(k get pvc --output name | grep --count data-demo-)" = 3
    patch_cluster demo '{"state":"Running"}'
    await "$change_limit" 'demo is as wanted' unsettled demo 3
    check 'stop: no violations' end_load
    check 'stop: the lock service is back' cli demo lock run again -- lockstepctl --endpoints demo:7400 lock show again
}
podless() { k get pods --selector app.kubernetes.io/instance=demo --output name; }

scenario_delete() {
    k delete synccluster demo --timeout 60s >/dev/null
    await 120 'pods are gone' podless
    check 'delete: volumes are deleted' await 60 'volumes are gone' volumes_of demo
    apply_cluster kept "{\"replicationFactor\":1,\"nodes\":1,${small/Delete/Retain}}"
    await "$create_limit" 'kept is as wanted' unsettled kept 1
    k delete synccluster kept --timeout 60s >/dev/null
    await 60 'its pods are gone' pods_of kept
    check 'retain: the volume stays' test -n "$(volumes_of kept)"
    apply_cluster kept "{\"replicationFactor\":1,\"nodes\":1,${small/Delete/Retain}}"
    await "$create_limit" 'kept is as wanted again, with its old volume' unsettled kept 1
    k delete synccluster kept --timeout 60s >/dev/null
}
volumes_of() { k get pvc --output name | grep "data-$1-" || true; }
pods_of() { k get pods --selector "app.kubernetes.io/instance=$1" --output name; }
