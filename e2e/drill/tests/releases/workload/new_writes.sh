# Stores and reads one thing of each kind, whichever of them the release had.
set -x
consume() { lockstepctl queue consume "$1" --count "$2" --wait 20s | xargs; }

lockstepctl lock run new.lock --max-hold 1h -- true
lockstepctl semaphore resize new.licences --size 2
lockstepctl semaphore run new.licences --size 1 --try -- lockstepctl semaphore run new.licences --size 1 --try -- true
lockstepctl job run new.daily --every 1d --once -- true
lockstepctl lock records new.daily -o json | jq -e '.records[0].completed_ms'
lockstepctl user add new.app --allow 'cache use new.*'
lockstepctl quota set new --memory 64Mi
lockstepctl quota ls -o json | jq -e '.quotas[] | select(.tenant == "new") | .memory_bytes == 67108864'

lockstepctl queue declare new.orders.fifo --partitions 2
lockstepctl topic create new.sales
lockstepctl topic subscribe new.sales new.orders.fifo
seq 3 | lockstepctl topic publish new.sales --key customer-17
test "$(consume new.orders.fifo 3)" = '1 2 3'

for policy in back back-local through; do
    lockstepctl cache ns create "new.$policy" --write-policy $policy
    lockstepctl cache put "new.$policy" key $policy --ttl 1h
    test "$(lockstepctl cache get "new.$policy" key)" = $policy
done

test "$(redis 'SELECT 9' 'CONFIG SET notify-keyspace-events Eg' 'CONFIG GET notify-keyspace-events')" = \
    'OK OK notify-keyspace-events gE'
test "$(redis 'SELECT 9' 'SET string a' 'HSET hash f b' 'SADD set c' 'ZADD zset 1 d' 'RPUSH list e')" = 'OK OK 1 1 1 1'
test "$(redis 'SELECT 9' 'GET string' 'HVALS hash' 'SPOP set' 'ZRANGE zset 0 0' 'BLPOP list 1')" = 'OK a b c d list e'
test "$(redis 'SELECT 9' 'XADD stream 1-1 job 1' 'XGROUP CREATE stream workers 0')" = 'OK 1-1 OK'
test "$(redis 'SELECT 9' 'XREADGROUP GROUP workers ada STREAMS stream >' 'XACK stream workers 1-1')" = 'OK stream 1-1 job 1 1'
