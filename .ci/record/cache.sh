# What .ci/record-data stores in the cache through its own interface, and asks about it.

fill_cache() {
    local n
    lockstepctl cache ns create "$1"
    for n in 1 2 3 4 5; do
        lockstepctl cache put "$1" "key-$n" "value $n"
    done
    lockstepctl cache put "$1" large "$(seq -s , 1200)"
    lockstepctl cache del "$1" key-5
    lockstepctl cache incr "$1" counter
    lockstepctl cache put "$1" again first
    lockstepctl cache del "$1" again
    lockstepctl cache put "$1" again second
    # The mark that `get_or_load` leaves while it loads.
    gateway cache.v1.CacheService/Execute '{"namespace":"'"$1"'","operations":[
        {"key":"bG9hZGluZw==","delete":{"markLoading":true,"condition":{"absent":true}}}]}'

    lockstepctl cache ns create "$1-lru" --one-shard --max-bytes 8000 --eviction lru
    for n in $(seq 10 29); do
        lockstepctl cache put "$1-lru" "key-$n" "$(seq -s , 100 349)"
    done
    lockstepctl cache ns create "$1-seats" --one-shard --write-policy through --near-cache false
    lockstepctl cache transact "$1-seats" put a1 Ada put a2 Bob incr sold 2 --if-absent a1
    lockstepctl cache transact "$1-seats" del a2 incr sold -1
    lockstepctl cache ns declare "$1-local" --write-policy back-local
    lockstepctl cache incr "$1-local" visits --by 7
    lockstepctl cache ns create "$1-taken-over" --max-bytes 9000
    lockstepctl cache ns create "$1-gone"
    lockstepctl cache put "$1-gone" key value
    lockstepctl cache ns rm "$1-gone" </dev/null

    # Not asked about, since the answers depend on the day; it only has to be readable.
    lockstepctl cache ns create "$1-timed"
    lockstepctl cache put "$1-timed" login alice --ttl 24h
    lockstepctl cache put "$1-timed" expired bob --ttl 100ms
}

# A namespace of each write policy.
fill_policies() {
    local policy
    for policy in back back-local through; do
        lockstepctl cache ns create "$1-$policy" --write-policy $policy
        lockstepctl cache put "$1-$policy" kept first
        lockstepctl cache put "$1-$policy" kept "$policy"
        lockstepctl cache put "$1-$policy" deleted value
        lockstepctl cache del "$1-$policy" deleted
        lockstepctl cache incr "$1-$policy" counter --by 3
        await has_keys "$1-$policy" 2
    done
}

has_keys() { lockstepctl cache ns describe "$1" -o json | jq -e ".keys == $2"; }

describe_policies() {
    local policy
    for policy in back back-local through; do
        ask cache scan "$1-$policy"
        ask cache ns describe "$1-$policy"
    done
}

describe_cache() {
    local namespace
    for namespace in "$1" "$1-lru" "$1-seats" "$1-local"; do
        ask cache scan "$namespace"
        ask cache ns describe "$namespace"
    done
    ask cache ns describe "$1-declared"
    ask cache ns describe "$1-taken-over"
}
