# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/compose/run
# To be sourced by e2e/compose/run: clients on the host, which know only the published addresses.

# As docs/start/compose.md has it; the older program docker-compose has no `cp`.
copy_credentials() { "$docker" cp "$(compose ps --all --quiet init):/pki/admin" "$secrets/"; }
token() { cat "$secrets/admin/token"; }

host_cli() {
    timeout 20 "$programs/lockstepctl" --endpoints "$LOCKSTEP_PUBLISH" --only-endpoints \
        --ca "$secrets/admin/ca.crt" --token-file "$secrets/admin/token" "$@"
}
https() { curl --silent --show-error --fail --max-time 10 --noproxy '*' --cacert "$secrets/admin/ca.crt" "https://$1" "${@:2}"; }
# host_redis SECONDS COMMAND...: prints the replies, until the connection is closed.
host_redis() {
    printf '%s\r\n' "AUTH $(token)" "${@:2}" |
        timeout "$1" openssl s_client -quiet -verify_return_error -verify_ip 127.0.0.1 \
            -CAfile "$secrets/admin/ca.crt" -connect "$LOCKSTEP_PUBLISH_REDIS" 2>/dev/null
}

grpc_serves() { host_cli lock run "host/$RANDOM" -- true; }
console_serves() { [[ $(https "$LOCKSTEP_PUBLISH_HTTP/") == *'<title>'* ]]; }
redis_serves() { [[ $(host_redis 10 'SET host reached' 'GET host' QUIT) == *reached* ]]; }
# Some SDKs send their requests to the queue's URL, so that must be the host's address too.
sqs_serves() {
    [[ $(https "$LOCKSTEP_PUBLISH_SQS/" --header "X-Amz-Security-Token: $(token)" --data '{"QueueName": "host"}' \
        --header 'X-Amz-Target: AmazonSQS.CreateQueue' --header 'Content-Type: application/x-amz-json-1.0') == \
        *"https://$LOCKSTEP_PUBLISH_SQS/"* ]]
}

# Prints the first port that fails. Connections go to the nodes in turn, so three in a row would find a broken one.
failing_port() {
    local port said
    for port in {grpc,console,sqs,redis}{,,}; do
        said=$("${port}_serves" 2>&1) || { echo "$port: exit code $? $said" && return; }
    done
}
# check_host WHEN
check_host() { check "$1: the host is served on all four ports" await "$ready_limit" 'all ports serve' failing_port; }

# subscribers_unlike COUNT TEXT: unless so many subscribers have printed this. COUNT is a regular expression.
subscribers_unlike() {
    local count
    count=$(cat "$secrets"/subscriber-* | grep --count "$2") || true
    [[ $count =~ ^$1$ ]] || echo "$count"
}
# Idle connections, about two to each of three nodes. They end with the proxy at the latest.
start_subscribers() {
    local number
    rm -f "$secrets"/subscriber-*
    for number in {1..6}; do
        { host_redis 1800 'SUBSCRIBE idle' || true; echo closed; } >"$secrets/subscriber-$number" 2>&1 &
    done
    await 30 'all have subscribed' subscribers_unlike 6 idle
}
no_diagnosis() {
    console_serves && [[ $(host_cli --output json status | jq '[.nodes[] | select(.reachable)] | length') == 1 ]] ||
        echo 'no answer'
}

# Each node is lost in turn, then the majority, and then everything restarts with the console at its default port.
scenario_addresses() {
    local node nodes
    mapfile -t nodes < <(node_containers)
    start_subscribers
    pause_node "${nodes[0]}"
    check 'addresses: the clients of a frozen node are disconnected, and others stay' \
        await 60 'some connections are closed' subscribers_unlike '[1-5]' closed
    resume_node "${nodes[0]}"
    for node in "${nodes[@]}"; do
        await "$ready_limit" 'every node is healthy' unhealthy
        kill_node "$node"
        check_host "without $node"
        start_node "$node"
    done

    kill_node "${nodes[0]}"
    kill_node "${nodes[1]}"
    await "$ready_limit" 'the last node is not ready' last_is_healthy "${nodes[2]}"
    check 'addresses: status and console answer without a majority' await 60 'they answer' no_diagnosis

    LOCKSTEP_PUBLISH_HTTP='' docker/up
    compose restart
    await "$ready_limit" 'every node is healthy' unhealthy
    check_host restarted
    watch_cluster
}
last_is_healthy() { [[ $(unhealthy) == *"$1: running, unhealthy"* ]] || echo 'not yet'; }
