# What .ci/record-data stores through the Redis port, and asks about it.
#
# Database 0 is created by its first command. 1 to 4 hold small hashes, and 5 every kind of collection, within limits.

# Elements of a large collection: above the 512 from which its layout changes.
readonly LARGE=700
# In seconds: a TTL that no test outlives.
readonly CENTURY=3153600000
# Hashes that each phase adds to the databases 1 to 4.
readonly SESSIONS=100

# repeat COUNT TEXT: TEXT once for each number from 1 to COUNT, which replaces its #.
repeat() {
    local n
    for ((n = 1; n <= $1; n++)); do
        printf '%s' "${2//#/$n}"
    done
}

# session_keys PHASE
session_keys() { seq --format "$1:%0$((12 - ${#1}))g" "$SESSIONS"; }

# 0.3.0 counts 433 bytes for each of the 200 hashes: the databases end up half full, or 98 % full.
create_databases() {
    lockstepctl cache ns create redis-1 --one-shard --max-bytes 173200
    lockstepctl cache ns create redis-2 --one-shard --max-bytes 173200 --eviction lru
    lockstepctl cache ns create redis-3 --one-shard --max-bytes 88000
    lockstepctl cache ns create redis-4 --one-shard --max-bytes 88000 --eviction lru
    lockstepctl cache ns create redis-5 --one-shard --max-bytes 6000
    lockstepctl cache ns create shop.redis-1 --one-shard --max-bytes 64000000 --eviction lru
    lockstepctl cache put shop.redis-1 cart 3
}

small_collections() {
    cat <<END
HSET $1:hash z 1 a 2 m 3 empty ""
SADD $1:set pear apple 7 ""
ZADD $1:zset 2.5 b 2.5 a -inf low +inf high 0 zero 1e300 huge
RPUSH $1:list one two two "" "\x00\r\n"
END
}

fill_redis() {
    local command database kind
    redis "SET $1:string text
HSET $1:user name Ada visits 1 gone soon binary \"\\x00\\r\\n\"
HINCRBY $1:user visits 41
HDEL $1:user gone
HSET $1:large $(repeat 1000 'field-# # ')
HSET $1:timed name Bob
EXPIRE $1:timed 86400
SETBIT $1:bitmap 1001 1
SET $1:$(repeat 1500 '#:') 'a long key'"
    # One command at a time, so that these are many log entries.
    small_collections "$1" | while read -r command; do redis "$command"; done
    redis "SADD $1:large-set $(repeat $LARGE 'member-# ')"
    redis "ZADD $1:large-zset $(repeat $LARGE '#.5 member-# ')"
    redis "RPUSH $1:large-list $(repeat $LARGE 'item-# ')"
    # Small again, but in the layout of a large one.
    redis "ZADD $1:shrunk $(repeat $LARGE '# m# ')"
    redis "ZREMRANGEBYRANK $1:shrunk 3 -1"
    for kind in lasting expired deleted edited; do
        redis "$(small_collections "$1:$kind")"
    done
    for kind in hash set zset list; do
        redis "EXPIRE $1:lasting:$kind $CENTURY"
        redis "PEXPIRE $1:expired:$kind 50"
        redis "DEL $1:deleted:$kind"
    done
    redis "SET $1:lasting:string text EX $CENTURY"
    # Writes to a part of a long string are logged as patches.
    redis "SET $1:patched $(repeat 2000 '#,')"
    redis "SETRANGE $1:patched 4000 patch"
    redis "APPEND $1:patched end"
    redis "CONFIG SET notify-keyspace-events $([[ $1 == early ]] && echo Ex || echo KEgx)"
    for database in 1 2 3 4; do
        redis "SELECT $database
$(session_keys "$1" | sed -E "s/.*(...)/HSET & $(repeat 6 ' f# value-#-0\\1-')/")"
    done
    redis "SELECT 5
$(small_collections "$1")
$(small_collections "$1:more")"
}

# Collections of several parts in a backup, and elements above 64 KiB. Encrypted, they would not compress.
fill_huge() {
    redis "EVAL \"for n = 10, 33 do redis.call('RPUSH', KEYS[1], string.rep(n .. ',', 20000)) end\" 1 $1:huge-list"
    redis "EVAL \"redis.call('HSET', KEYS[1], 'page', string.rep('page,', 20000), 'title', 'long')\" 1 $1:huge-hash"
}

# Every kind of edit, on collections that are in a snapshot or in the same log.
edit_collections() {
    local command key=$1:edited
    while read -r command; do redis "$command"; done <<END
HSET $key:hash a changed new 4
HDEL $key:hash m
HINCRBYFLOAT $key:hash z 0.5
SMOVE $key:set $key:other-set pear
SREM $key:set 7
SUNIONSTORE $key:union $key:set $1:set
ZINCRBY $key:zset 1 a
ZPOPMIN $key:zset
ZREMRANGEBYSCORE $key:zset 0 0
LPUSH $key:list zero
LINSERT $key:list BEFORE two half
LSET $key:list 1 ONE
LREM $key:list -1 two
LMOVE $key:list $key:other-list LEFT RIGHT
COPY $1:large-list $key:copy
LTRIM $key:copy 100 109
COPY $1:hash $key:renaming
RENAME $key:renaming $key:renamed
SADD $key:emptied only
SPOP $key:emptied
SADD $key:replaced member
SET $key:replaced string
SREM $1:large-set member-2
ZADD $1:large-zset 0 member-600
LSET $1:large-list 350 changed
END
    redis "MULTI
RPUSH $key:other-list transaction
SADD $key:other-set transaction
EXEC"
}

read_collections() {
    printf '%s\n' "HGETALL $1:hash" "SORT_RO $1:set ALPHA" "ZRANGE $1:zset 0 -1 WITHSCORES" "LRANGE $1:list 0 -1"
}

describe_redis() {
    local database key
    ask_port redis GET "$1:string"
    ask_port redis HMGET "$1:user" name visits gone binary
    ask_port redis HLEN "$1:large"
    ask_port redis HMGET "$1:large" "$(repeat 1000 'field-# ')"
    ask_port redis GET "$1:patched"
    ask_port redis BITPOS "$1:bitmap" 1
    ask_port redis GET "$1:$(repeat 1500 '#:')"
    for key in "$1" "$1":{lasting,expired,deleted,edited}; do
        ask_port redis "$(read_collections "$key")"
    done
    ask_port redis SORT_RO "$1:large-set" ALPHA
    ask_port redis ZRANGE "$1:large-zset" 0 -1 WITHSCORES
    ask_port redis LRANGE "$1:large-list" 0 -1
    ask_port redis ZRANGE "$1:shrunk" 0 -1 WITHSCORES
    key=$1:edited
    ask_port redis "SORT_RO $key:other-set ALPHA
SORT_RO $key:union ALPHA
LRANGE $key:other-list 0 -1
LRANGE $key:copy 0 -1
HGETALL $key:renamed
EXISTS $key:renaming $key:emptied
GET $key:replaced"
    for key in hash set zset list string; do
        ask_port redis "EVAL_RO \"return redis.call('TTL', KEYS[1]) > 0\" 1 $1:lasting:$key"
    done
    ask_port redis "EVAL_RO \"return redis.sha1hex(table.concat(redis.call('LRANGE', KEYS[1], 0, -1), ' '))\" 1 $1:huge-list"
    ask_port redis "EVAL_RO \"return redis.sha1hex(table.concat(redis.call('HGETALL', KEYS[1]), ' '))\" 1 $1:huge-hash"
    for database in 1 2 3 4; do
        ask_port redis "SELECT $database
$(session_keys "$1" | sed 's/^/HGETALL /')"
    done
    ask_port redis "SELECT 5
$(read_collections "$1")
$(read_collections "$1:more")"
}

describe_databases() {
    local namespace
    for namespace in redis-{1..5} shop.redis-1; do
        ask cache ns describe "$namespace"
    done
    ask cache scan shop.redis-1
    ask_port redis CONFIG GET notify-keyspace-events
}
