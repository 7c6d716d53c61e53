# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# To be sourced by e2e/kube/run: finds panics in the logs of nodes, operators and the operators' Jobs.
#
# A log goes with its pod, so each is followed from the start of the scenario or of the container.

readonly our_pods=(pods --all-namespaces --selector 'app.kubernetes.io/name in (lockstep,lockstep-operator)' --output json)
# Timestamps tell a new panic from one that has failed an earlier scenario.
readonly panics_found=$logs/panics panics_reported=$logs/panics-reported log_locks=$logs/followed
# Logs that are read at a time. Each takes a kubectl of some 50 MB, and `idle` has up to 300 pods.
readonly max_followed=24 max_read=8
panic_watch=

forget_panics() {
    rm -rf "$log_locks"
    mkdir -p "$log_locks"
    : >"$panics_found"
    : >"$panics_reported"
}

# Reads pods, and prints `ID NAMESPACE POD CONTAINER [--previous]` for each container of this lane that has a log.
container_logs() {
    local namespaces=("$namespace" "$namespace-gone" "$tenant" "$elsewhere" "$operator_namespace" "$operator_namespace-2")
    ! follows_pages || namespaces+=(lockstep default)
    jq --unbuffered --raw-output --arg namespaces "${namespaces[*]}" '(.items // [.])[] | .metadata as $pod
        | select($pod.namespace | IN($namespaces | split(" ")[])) | .status | (.initContainerStatuses[]?, .containerStatuses[]?)
        | "\($pod.namespace) \($pod.name) \(.name)" as $container
        | (select(.state.running or .state.terminated) | "\($pod.uid)-\(.name)-\(.restartCount) \($container)"),
            (select(.lastState.terminated) | "\($pod.uid)-\(.name)-\(.restartCount)-previous \($container) --previous")'
}
# read_panics NAMESPACE POD CONTAINER [OPTION...]. A log cannot be read once its pod or its machine is gone.
read_panics() {
    kubectl --namespace "$1" logs "$2" --container "$3" --timestamps "${@:4}" </dev/null 2>/dev/null |
        grep --text --line-buffered --after-context 1 --no-group-separator --with-filename --label "$1/$2" \
            --regexp ' panicked at ' --regexp ' has overflowed its stack' >>"$panics_found" || true
}

follow_logs() {
    local log
    while read -ra log; do
        (($(jobs -pr | wc --lines) < max_followed)) || continue
        # Every change of a pod names its logs again. The lock lets only a stream that has ended begin anew.
        (flock --nonblock 9 && read_panics "${log[@]:1}" --follow) 9>"$log_locks/${log[0]}" &
    done
}
start_panic_watch() {
    # In a process group of its own, so that one signal ends all that it has started.
    set -m
    (
        set +m +e
        # A watch ends when the API server restarts.
        while kill -0 $$; do
            kubectl get "${our_pods[@]}" --watch | container_logs
            sleep 1
        done | follow_logs
    ) </dev/null >/dev/null 2>&1 &
    panic_watch=$!
    set +m
    disown "$panic_watch"
}
stop_panic_watch() {
    [[ -z $panic_watch ]] || quietly kill -KILL -- "-$panic_watch" || true
    panic_watch=
}

read_all_logs() {
    local log
    while read -ra log; do
        (($(jobs -pr | wc --lines) < max_read)) || wait -n
        read_panics "${log[@]:1}" --request-timeout 20s &
    done
    wait
}
# Ends the watch. Fails if it has found a new panic, and prints that.
no_panics() {
    local new code=0
    # The watch may lag behind, or have left logs out.
    kubectl get "${our_pods[@]}" --request-timeout 20s | container_logs | read_all_logs || code=1
    stop_panic_watch
    ((code == 0)) || echo 'the pods cannot be listed'
    new=$(grep --text --invert-match --line-regexp --fixed-strings --file "$panics_reported" "$panics_found" | awk '!seen[$0]++') || true
    [[ -n $new ]] || return "$code"
    tee --append "$panics_reported" <<<"$new"
    return 1
}
