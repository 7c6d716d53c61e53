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
