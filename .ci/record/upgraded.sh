# shellcheck shell=bash disable=SC2154 # what is not set here is set in .ci/record-data
# The clusters that .ci/record-data makes of earlier releases' directories, and leaves in the states that an upgrade
# may meet.

# continue_from RELEASE: starts the nodes on that release's plain directories.
continue_from() {
    earlier=$releases/$1
    tar -xzf "$earlier/plain.tar.gz"
    start_nodes --snapshot-entries 25
}

# Asks all that the earlier release was asked.
ask_again() {
    local asked words
    while IFS= read -r -d '' asked; do
        read -r -a words <<<"$asked"
        case $asked in
            redis\ *) ask_port redis "${asked#redis }" ;;
            sqs\ *) ask_port "${words[@]}" ;;
            *) ask "${words[@]}" ;;
        esac
    done < <(jq --join-output '.asked + "\u0000"' "$earlier/plain.jsonl")
}

# fill_more NAME: what every cluster version can store.
fill_more() {
    hold "$1/held" 1 lock run "$1/held"
    hold "$1/held" 2 lock run "$1/held"
    lockstepctl queue create "$1" --partitions 1
    seq 20 | lockstepctl queue publish "$1" --key customer-17
    lockstepctl queue consume "$1" --count 5
    fill_policies "$1"
}

describe_more() {
    ask lock show "$1/held"
    ask queue peek "$1" --limit 100
    describe_policies "$1"
}

# has_versions CLUSTER NODE-1 NODE-2 NODE-3: the cluster's version, and those that the directories are marked with.
has_versions() {
    [[ $(lockstepctl upgrade status -o json | jq .cluster_version) == "$1" ]]
    [[ $(awk 'FNR == 1 { print $3 }' node-[123]/VERSION | xargs) == "${*:2}" ]]
}

# At version 3, hashes are strings, and the ids of a FIFO queue's messages have their former shape.
fill_version_3() {
    local database key limit eviction
    for database in redis-7 shop.redis-1; do
        # 0.2.0's default for --max-value-bytes.
        lockstepctl cache ns create $database --one-shard --max-bytes 64000000 --eviction lru --max-value-bytes 1048576
    done
    lockstepctl queue create orders.fifo --partitions 4 --id-window 24h
    for key in 1 2 3 4; do
        echo order | lockstepctl queue publish orders.fifo --key "customer-$key" --id "order-$key"
    done
    # The 200 hashes count 24,200 bytes: the databases end up half full, or 98 % full.
    while read -r database limit eviction; do
        lockstepctl cache ns create "redis-$database" --one-shard --max-bytes "$limit" --eviction "$eviction"
        redis "SELECT $database
$(hash_keys | sed -E "s/.*(....)/HSET & $(repeat 6 ' f# value-#-\1')/")"
    done <<END
1 48400 none
2 48400 lru
3 24600 none
4 24600 lru
END
    for database in 1 2 3 4; do
        await has_bytes "redis-$database" 24200
    done
}

hash_keys() { seq --format session:%05g 0 199; }

has_bytes() { lockstepctl cache ns describe "$1" -o json | jq -e ".bytes == $2"; }

describe_version_3() {
    local database
    ask queue peek orders.fifo
    for database in redis-{1..4} redis-7 shop.redis-1; do
        ask cache ns describe "$database"
    done
    for database in 1 2 3 4; do
        ask_port redis "SELECT $database
$(hash_keys | sed 's/^/HGETALL /')"
    done
}

# Rolled from 0.2.0, and never finalized.
record_unfinalized() {
    continue_from 38f53c1
    { fill_more before; fill_version_3; } >/dev/null
    restart_without_snapshots
    fill_more after >/dev/null
    has_versions 3 3 3 3
    { ask_again; describe_more before; describe_more after; describe_version_3; } >"$out/$name.jsonl"
    save_backup
    stop_nodes
}

# Rolled from 0.3.0. `finalize` has marked two directories, and failed on the third.
record_interrupted() {
    continue_from 7f1a9c18
    fill_more before >/dev/null
    restart_without_snapshots
    # The node writes this file, and then renames it.
    mkdir node-3/VERSION.next
    { lockstepctl upgrade finalize 2>&1 || true; } | grep 'could not prepare' >/dev/null
    rmdir node-3/VERSION.next
    fill_more after >/dev/null
    has_versions 4 5 5 4
    { ask_again; describe_more before; describe_more after; } >"$out/$name.jsonl"
    stop_nodes
}

leads_all() {
    lockstepctl leader transfer node-2 --to node-1 || true
    lockstepctl shard ls -o json | jq -e '[.shards[].leader] | unique | length == 1'
}

# is_logged NODE TEXT
is_logged() { grep --quiet --recursive --text --fixed-strings "$2" "$1/journal"; }

# write_to_tail WORD: logs WORD in the queue `tail` and in the Redis list `tail`.
write_to_tail() {
    sqs SendMessage '{"QueueUrl":"tail","MessageBody":"'"$1"'-message"}' &
    local sending=$!
    redis "RPUSH tail $1-item"
    wait "$sending"
}

# Rolled from 0.1b, finalized, and killed while it wrote. Node 3 lacks all that is named `after`, and the logs of node 1
# end with entries that no other node has.
record_unapplied() {
    local phase
    continue_from d300cc9
    lockstepctl upgrade finalize >/dev/null
    lockstepctl queue create tail --partitions 1 >/dev/null
    for phase in before after; do
        if [[ $phase == after ]]; then
            restart_without_snapshots
            kill -9 "${nodes[2]}"
        fi
        { fill_more $phase; fill_streams $phase; fill_quotas $phase; } >/dev/null
    done
    {
        ask_again
        ask quota ls
        for phase in before after; do
            describe_more $phase
            describe_streams $phase
        done
    } >"$out/$name.jsonl"
    await leads_all
    write_to_tail confirmed >/dev/null
    kill -STOP "${nodes[1]}"
    write_to_tail doubtful >/dev/null 2>&1 &
    await is_logged node-1 doubtful-message
    await is_logged node-1 doubtful-item
    kill -9 "${nodes[@]:0:2}" "${clients[@]}"
    wait 2>/dev/null
    if is_logged node-2 doubtful- || is_logged node-3 confirmed-; then
        echo 'record-data: a stopped node has logged an entry' >&2
        exit 1
    fi
}
