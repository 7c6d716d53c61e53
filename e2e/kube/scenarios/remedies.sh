# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Advice about fields that the API server does not let change: it is given, and following it works.

scenario_remedies() {
    local ref='"clusterRef":{"name":"advised"}'
    apply_single advised
    apply SyncQueue first '{"clusterRef":{"name":"adviced"}}'
    advises syncqueue/first 'NoCluster*create this object again'
    quietly k delete syncqueue first
    apply SyncQueue first "{$ref,\"partitions\":2}"
    becomes syncqueue/first AsWanted

    quietly k delete syncqueue first
    apply SyncQueue second "{$ref,\"queueName\":\"first\"}"
    advises syncqueue/second 'OtherManager*create that object again'
    apply SyncQueue second "{$ref,\"queueName\":\"other\"}"
    becomes syncqueue/second AsWanted

    apply SyncQueue first "{$ref,\"partitions\":3}"
    advises syncqueue/first 'Conflict*remove spec.partitions'
    apply SyncQueue first "{$ref}"
    becomes syncqueue/first AsWanted
    quietly k delete syncqueue/first syncqueue/second synccluster/advised
}
# advises KIND/NAME PATTERN: of the reason and message of `Ready`.
advises() { check "remedies: $1 says $2" await 60 'it does' other_advice "$@"; }
other_advice() {
    local said
    said=$(other_reason "$1" none)
    [[ $said == $2* ]] || echo "it says: $said"
}
