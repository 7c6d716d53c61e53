# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/compose/run
# To be sourced by e2e/compose/run: finds panics in the nodes' logs.
#
# A log goes with its container, so each is followed from the start of the scenario or of the container.

readonly node_name="^${COMPOSE_PROJECT_NAME}[-_](node[-_][0-9]+|alone)\$"
# Timestamps tell a new panic from one that has failed an earlier scenario.
readonly panics_found=$logs/panics panics_reported=$logs/panics-reported
panic_watch=

forget_panics() {
    mkdir -p "$logs"
    : >"$panics_found"
    : >"$panics_reported"
}

# read_panics [--follow]: of the containers whose names it reads.
read_panics() {
    local name
    while read -r name; do
        [[ $name =~ $node_name ]] || continue
        "$docker" logs --timestamps "$@" "$name" </dev/null 2>&1 |
            grep --text --line-buffered --after-context 1 --no-group-separator --with-filename --label "$name" \
                --regexp ' panicked at ' --regexp ' has overflowed its stack' >>"$panics_found" &
    done
    wait
}
containers() { "$docker" ps --all --format '{{.Names}}'; }

start_panic_watch() {
    local start
    start=$(date +%s)
    # In a process group of its own, so that one signal ends all that it has started.
    set -m
    (
        set +m
        {
            containers
            "$docker" events --since "$start" --filter type=container --filter event=start --format '{{.Actor.Attributes.name}}'
        } | read_panics --follow
    ) </dev/null >/dev/null &
    panic_watch=$!
    set +m
    disown "$panic_watch"
}
stop_panic_watch() {
    [[ -z $panic_watch ]] || quietly kill -KILL -- "-$panic_watch" || true
    panic_watch=
}

# Ends the watch. Fails if it has found a new panic, and prints that.
no_panics() {
    local new
    # The watch may lag behind.
    containers | read_panics || { echo "FAILED: the nodes' logs cannot be read"; stop_panic_watch; return 1; }
    stop_panic_watch
    new=$(grep --text --invert-match --line-regexp --fixed-strings --file "$panics_reported" "$panics_found" | awk '!seen[$0]++') || true
    [[ -n $new ]] || return 0
    echo 'FAILED: a node panicked:'
    tee --append "$panics_reported" <<<"$new"
    return 1
}
