# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/compose/run
# To be sourced by e2e/compose/run: a queue and a cache under checked load, and a Redis behind the cache.

# start_services NAME: a load on the queue of this name, and one on the namespace.
start_services() {
    local service
    for service in queue cache; do
        # Each endpoint is a connection of its own, to any node.
        start_load_in "$load-$service" --service "$service" --name "$1" --clients 4 --endpoints node:7400,node:7400,node:7400
    done
}
end_services() {
    check "$1: no message is lost, made up or out of order" end_load "$load-queue"
    check "$1: the cache is linearizable" end_load "$load-cache"
}

# A node is cut off, one is killed, and all restart in turn. `scale` and `replace` have these loads, too.
scenario_services() {
    local node
    start_services services
    interrupt cut_off reconnect
    interrupt kill_node start_node
    for node in $(node_containers); do
        "$docker" restart --time 15 "$node" >/dev/null
        await "$ready_limit" "$node is healthy again" unhealthy
    done
    end_services services
}
# interrupt BREAK HEAL: as `fault`, without its load and its figures.
interrupt() {
    local victim
    await 20 'the cluster says what it looks like' blind
    victim=$(busiest)
    $1 "$victim"
    await 30 "others lead what $victim led" led_by "$victim"
    $2 "$victim"
    await "$ready_limit" "$victim is ready again" not_ready
}

# As docs/start/compose.md has it.
scenario_redis() {
    local container password
    password=$(<"$LOCKSTEP_REDIS_PASSWORD_FILE")
    "$docker" build --quiet --tag "$LOCKSTEP_REDIS_IMAGE" - <e2e/compose/redis.Dockerfile >/dev/null ||
        skip "Debian's redis-server cannot be had"
    compose --profile redis up -d --no-build redis
    container=$(compose --profile redis ps --quiet redis)
    await 30 'Redis answers' redis_unlike OK set backed:theirs old
    check 'redis: it asks for the password' grep --quiet NOAUTH <("$docker" exec "$container" redis-cli ping 2>&1)
    check 'redis: the engine does not know the password' test -z "$("$docker" inspect "$container" | grep --fixed-strings "${password%% *}")"
    LOCKSTEP_REDIS_PASSWORD=$password compose run --rm -T -e LOCKSTEP_REDIS_PASSWORD cli \
        cache ns create backed --redis redis://redis </dev/null
    check 'redis: the cache reads from it' await 30 'the value comes' cached_unlike theirs old
    cli cache put backed ours first
    check 'redis: the cache writes to it' await 30 'Redis has the value' redis_unlike first get backed:ours
    "$docker" stop "$container" >/dev/null
    check 'redis: writes go on while it is away' cli cache put backed ours second
    "$docker" start "$container" >/dev/null
    check 'redis: it gets them when it is back' await 60 'Redis has the value' redis_unlike second get backed:ours
    check 'redis: it has kept its data' empty redis_unlike old get backed:theirs
    cli cache ns rm backed </dev/null
    "$docker" rm --force "$container" >/dev/null
}
# redis_unlike ANSWER COMMAND...: with the scenario's `container` and `password`.
redis_unlike() {
    local answer
    answer=$(REDISCLI_AUTH=$password "$docker" exec --env REDISCLI_AUTH "$container" redis-cli "${@:2}")
    [[ $answer == "$1" ]] || echo "${answer:-no answer}"
}
cached_unlike() { [[ $(cli cache get backed "$1") == "$2" ]] || echo 'not yet'; }
