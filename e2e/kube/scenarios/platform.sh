# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# How Lockstep fits into a platform: the rights of its users, and settings that Kubernetes has to accept.

scenario_roles() {
    local role
    for role in view edit admin; do
        k create rolebinding "$role" --clusterrole "$role" --user "e2e-$role" >/dev/null
    done
    check 'roles: view may read' await 30 'it may' quietly k auth can-i list synccaches --as e2e-view
    check 'roles: edit may scale' await 30 'it may' quietly k auth can-i patch syncclusters --subresource scale --as e2e-edit
    check 'roles: admin may delete' await 30 'it may' quietly k auth can-i delete syncqueues --as e2e-admin
    check 'roles: view may not write' test "$(k auth can-i patch syncclusters --as e2e-view)" = no
    check 'roles: nobody may write a status' test "$(k auth can-i patch syncclusters --subresource status --as e2e-admin)" = no
    k delete rolebinding view edit admin >/dev/null
}

scenario_platform() {
    kubectl create priorityclass lockstep-e2e --value 1 >/dev/null
    apply_cluster fitted '{"replicationFactor":1,"nodes":1,"shards":1,"priorityClassName":"lockstep-e2e",
        "imagePullSecrets":[{"name":"registry"}],"serviceAccount":{"annotations":{"e2e":"fitted"}},
        "service":{"type":"LoadBalancer","loadBalancerSourceRanges":["10.0.0.0/8"],"externalTrafficPolicy":"Local"},
        "networkPolicy":{"clients":[{"podSelector":{}}],"monitors":[{"ipBlock":{"cidr":"10.0.0.0/8"}}]},'"$small}"
    check 'platform: every object is accepted' await "$create_limit" 'fitted is ready' unlike fitted Ready 'True *'
    check 'platform: the pod has its priority' test "$(k get pod fitted-0 --output 'jsonpath={.spec.priority}')" -gt 0
    k delete synccluster fitted --timeout 60s >/dev/null
}

# As Argo CD and Flux install it, here for one namespace; which is then deleted with all that it holds, while the operator is away.
scenario_gitops() {
    local here=$namespace-gone home=$operator_namespace-2 rendered=$logs/rendered.yaml of='"clusterRef":{"name":"dev"},"deletionPolicy":"Delete"'
    local operator=(--namespace "$home" "deployment/$release") object
    scale_operator 0
    kubectl create namespace "$here" >/dev/null
    kubectl create namespace "$home" >/dev/null
    helm template "$release" charts/lockstep -n "$home" --set "$(helm_values)" --set "watchNamespaces={$here}" \
        --kube-version "$(kubectl version --output json | jq --raw-output .serverVersion.gitVersion)" >"$rendered"
    kubectl apply --server-side --filename "$rendered" >/dev/null
    apply_single dev
    apply SyncQueue jobs "{$of}"
    apply SyncCache pages "{$of}"
    apply SyncUser web "{$of}"
    sed 's/name: demo/name: dev/' examples/kubernetes/backup.yaml | k apply -f - >/dev/null
    k patch syncbackup first --type merge --patch '{"spec":{"deletionPolicy":"Delete"}}' >/dev/null
    for object in synccluster/dev syncqueue/jobs synccache/pages syncuser/web; do
        becomes "$object" AsWanted
    done
    becomes syncbackup/first Completed
    check 'gitops: nothing has drifted' kubectl diff --server-side --filename "$rendered"
    if at_least 30; then
        within "$namespace" apply SyncQueue others '{"clusterRef":{"name":"none"}}'
        check 'gitops: the operator can change nothing in other namespaces' refuses watchNamespaces \
            within "$namespace" k patch syncqueue others --type merge --patch '{"spec":{"deletionPolicy":"Delete"}}' --as "system:serviceaccount:$home:$release"
        within "$namespace" k delete syncqueue others >/dev/null
        quietly kubectl scale "${operator[@]}" --replicas 0
        await 60 'the operator is gone' kubectl -n "$home" get pods --output name
        kubectl delete namespace "$here" --wait=false >/dev/null
        await 60 'its Role is gone' k get roles --output name
        quietly kubectl scale "${operator[@]}" --replicas 1
        check 'gitops: the namespace goes' await 120 'it is gone' kubectl get namespace "$here" --ignore-not-found --output name
    else
        skip 'gitops: before 1.30 the operator has no rights that outlast a namespace'
        k delete syncqueues,synccaches,syncusers,syncbackups --all --timeout 120s >/dev/null
    fi
    quietly kubectl delete --filename "$rendered" --ignore-not-found
    quietly kubectl delete namespace "$here" "$home" --ignore-not-found --timeout 120s
    scale_operator 1
}

# What tools that deploy make of the status.
scenario_health() {
    local chart=$logs/chart
    mkdir -p "$chart/templates"
    echo '{"apiVersion":"v2","name":"health","version":"1.0.0"}' >"$chart/Chart.yaml"
    cp examples/kubernetes/development.yaml "$chart/templates"
    quietly command -v lua5.1 || quietly apt-get install --yes lua5.1
    if [[ $(helm version --short 2>&1) == v4* ]]; then
        kubectl -n "$operator_namespace" scale deployment "$release" --replicas 0 >/dev/null
        await 60 'the operator is gone' operators --output name
        check 'health: Helm waits for what no operator has seen' \
            refuses 'not ready' helm install health "$chart" -n "$namespace" --wait --timeout 5s
        check 'health: so does Argo CD' argo_says Progressing synccluster/dev
        kubectl -n "$operator_namespace" scale deployment "$release" --replicas 1 >/dev/null
        helm upgrade health "$chart" -n "$namespace" --wait --timeout 120s >/dev/null
        check 'health: it is ready when Helm returns' condition_is dev Ready 'True *'
    else
        skip 'health: only Helm 4 waits by kstatus'
        helm install health "$chart" -n "$namespace" >/dev/null
    fi
    becomes synccluster/dev AsWanted
    check 'health: ready is healthy' argo_says Healthy synccluster/dev
    apply SyncBackupSchedule never '{"clusterRef":{"name":"dev"},"schedule":"99 * * * *","store":{"s3":{"bucket":"a"}}}'
    becomes syncbackupschedule/never InvalidSpec
    check 'health: invalid is degraded' argo_says Degraded syncbackupschedule/never
    patch_cluster dev '{"state":"Stopped"}'
    check 'health: stopped is suspended' await 60 'it is' argo_says Suspended synccluster/dev
    k delete syncbackupschedule never >/dev/null
    quietly helm uninstall health -n "$namespace"
}
# argo_says HEALTH OBJECT: runs the health check as Argo CD does, with the object in `obj`.
argo_says() {
    local object
    object=$(k get "$2" --output json | jq --raw-output 'def lua:
        if type == "object" then "{\(to_entries | map("[\(.key | tojson)]=\(.value | lua)") | join(","))}"
        elif type == "array" then "{\(map(lua) | join(","))}" else tojson end; lua')
    diff <(echo "$1") <(lua5.1 -e "obj = $object; print((function() $(sed '1,/health.lua/d' examples/argocd/health.yaml) end)().status)")
}
