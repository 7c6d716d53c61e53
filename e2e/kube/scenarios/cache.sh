# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A namespace of the cache by manifest.

scenario_cache() {
    apply_cache '"WriteBack"'
    check 'cache: it is created' await 60 'sessions is available' cache_unlike
    apply_cache '"WriteThrough"'
    check 'cache: it is changed' await 60 'sessions is available' cache_unlike
    check 'cache: lockstepctl may not change it' cli_refuses "SyncCache $namespace/sessions" cache ns update sessions --default-ttl 1h
    check 'cache: nor delete it' cli_refuses "SyncCache $namespace/sessions" cache ns rm sessions
    apply_cache '"WriteThrough"' Retain
    await 60 'sessions is available' cache_unlike
    k delete synccache sessions --timeout 60s >/dev/null
    check 'cache: with Retain it stays' quietly cli demo cache ns describe sessions
    apply_cache '"WriteThrough"'
    check 'cache: a new object takes it up' await 60 'sessions is available' cache_unlike
    k delete synccache sessions --timeout 60s >/dev/null
    check 'cache: it is deleted' cli_refuses 'there is no' cache ns describe sessions
}
apply_cache() { # JSON-OF-POLICY [DELETION-POLICY]
    printf '{"apiVersion":"lockstep.dev/v1alpha1","kind":"SyncCache","metadata":{"name":"sessions"},"spec":{"clusterRef":{"name":"%s"},"writePolicy":%s,"deletionPolicy":"%s"}}' \
        demo "$1" "${2:-Delete}" | k apply -f - >/dev/null
}
cache_unlike() {
    k get synccache sessions --output json | jq --raw-output '.metadata.generation as $now
        | if any(.status.conditions[]?; .status == "True" and .observedGeneration == $now) then empty else "\(.status.conditions)" end'
}

scenario_redis() {
    if ! pods_reach_host; then
        skip 'redis: pods cannot reach a server on this machine'
        return
    fi
    local password old=none redis=(redis-cli -h "$(host_address)" -p 16379 --no-auth-warning)
    quietly command -v redis-server || quietly apt-get install --yes redis-server
    start_server 16379 redis-server --bind "$(host_address)" --port 16379 --requirepass "$old" --save ''
    apply SyncCache backed '{"clusterRef":{"name":"demo"},"nearCache":false,"backing":{"redis":{"secretName":"redis"}},"deletionPolicy":"Delete"}'
    check 'redis: a missing Secret is named' becomes synccache/backed NoSecret
    for password in first second; do
        printf 'config set requirepass %s\nclient kill type normal\nset backed:%s found\n' "$password" "$password" |
            quietly "${redis[@]}" -a "$old"
        old=$password
        k create secret generic redis --from-literal "url=redis://$(host_address):16379/0" --from-literal "password=$password" \
            --dry-run=client --output json | k apply -f - >/dev/null
        k annotate --overwrite synccache backed "touched=$password" >/dev/null
        check "redis: it is read with the $password password" await 60 'it is' quietly cli demo cache get backed "$password"
    done
    check 'redis: the cache is as wanted' becomes synccache/backed AsWanted
    k delete synccache/backed secret/redis --timeout 60s >/dev/null
    stop_servers
}
