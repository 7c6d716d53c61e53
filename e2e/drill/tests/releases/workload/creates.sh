# Every create of .ci/record-data for `name`, as programs repeat it at each start.
# `version` is the record's cluster version.
set -x
lockstepctl queue create "${name:?}-failed" --partitions 1
lockstepctl queue create "$name" --partitions 1 --dead-letter-queue "$name-failed" --max-deliveries 1
lockstepctl queue create "$name-paused" --partitions 2 --max-length 77 --overflow drop-oldest
lockstepctl queue create "$name-timed" --partitions 1
lockstepctl cache ns create "$name"
lockstepctl cache ns create "$name-timed"
lockstepctl role add "$name" --allow "lock use $name/*"
lockstepctl user add "$name" --role "$name"
((${version:?} >= 3)) || exit 0

lockstepctl topic create "$name"
lockstepctl queue create "$name-all" --partitions 1
lockstepctl queue create "$name-abroad" --partitions 1
lockstepctl topic subscribe "$name" "$name-all"
lockstepctl topic subscribe "$name" "$name-abroad" --filter abroad=yes
lockstepctl cache ns create "$name-lru" --one-shard --max-bytes 8000 --eviction lru
((version >= 4)) || exit 0

lockstepctl queue create "$name-full" --partitions 1 --max-length 5
lockstepctl queue create "$name-dead" --partitions 1 --max-deliveries 1
lockstepctl queue declare "$name-declared"
lockstepctl queue create "$name-keyed.fifo" --partitions 4 --id-window 24h
lockstepctl queue create "$name-delayed" --partitions 1
for task in moved stuck; do
    lockstepctl queue create "$name-$task" --partitions 1 --max-length 3 --dead-letter-queue "$name-$task-from"
done
lockstepctl cache ns create "$name-seats" --one-shard --write-policy through --near-cache false
lockstepctl cache ns declare "$name-local" --write-policy back-local
lockstepctl semaphore resize "$name/grown" --size 8
lockstepctl user add "$name.app" --role "$name" --allow "queue use $name*" --allow 'cache use redis-0' \
    --allow "cache read $name" --allow 'lock use "till # 1"'
if ((version >= 5)); then
    lockstepctl quota set "$name" --memory 64Mi
    lockstepctl cache ns declare "$name-declared"
    lockstepctl queue create "$name-taken-over" --partitions 1
    lockstepctl cache ns create "$name-taken-over" --max-bytes 9000
    for policy in back back-local through; do
        lockstepctl cache ns create "$name-$policy" --write-policy $policy
    done
    [[ $(redis "XGROUP CREATE $name:stream workers 0 MKSTREAM") == -BUSYGROUP* ]]
fi
[[ $name == early ]] || exit 0

lockstepctl cache ns create redis-1 --one-shard --max-bytes 173200
lockstepctl cache ns create redis-2 --one-shard --max-bytes 173200 --eviction lru
lockstepctl cache ns create redis-3 --one-shard --max-bytes 88000
lockstepctl cache ns create redis-4 --one-shard --max-bytes 88000 --eviction lru
lockstepctl cache ns create redis-5 --one-shard --max-bytes 6000
lockstepctl cache ns create shop.redis-1 --one-shard --max-bytes 64000000 --eviction lru
