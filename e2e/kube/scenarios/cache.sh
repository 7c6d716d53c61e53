# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A namespace of the cache by manifest.

scenario_cache() {
    apply_cache '"WriteBack"'
    check 'cache: it is created' await 60 'sessions is available' cache_unlike
    apply_cache '"WriteThrough"'
    check 'cache: it is changed' await 60 'sessions is available' cache_unlike
    check 'cache: lockstepctl may not change it' cli_refuses "SyncCache $namespace/sessions" cache ns update sessions --default-ttl 1h
    check 'cache: nor delete it' cli_refuses "SyncCache $namespace/sessions" cache ns rm sessions
    k delete synccache sessions --timeout 60s >/dev/null
    check 'cache: it is deleted' cli_refuses 'there is no' cache ns describe sessions
}
apply_cache() { # JSON-OF-POLICY
    printf '{"apiVersion":"lockstep.dev/v1alpha1","kind":"SyncCache","metadata":{"name":"sessions"},"spec":{"clusterRef":{"name":"%s"},"writePolicy":%s,"deletionPolicy":"Delete"}}' \
        demo "$1" | k apply -f - >/dev/null
}
cache_unlike() {
    k get synccache sessions --output json | jq --raw-output '.metadata.generation as $now
        | if any(.status.conditions[]?; .status == "True" and .observedGeneration == $now) then empty else "\(.status.conditions)" end'
}
