# shellcheck shell=bash disable=SC2034,SC2154 # what is set here is used there
# To be sourced by e2e/kube/run: waiting, measuring and judging.
#
# Needs KUBECONFIG, kubectl, helm, jq. The scenarios of a lane run in one namespace, in order, on clusters that they make.

# e2e/kube/stages.sh sets these for the lanes that it starts.
readonly lane=${LANE:-} own_operator=${OWN_OPERATOR:-}
readonly namespace=lockstep-e2e${lane:+-$lane} release=lockstep
readonly crds_namespace=lockstep-system operator_namespace=lockstep-system${own_operator:+-$lane}
readonly tenant=$namespace-tenant elsewhere=$namespace-elsewhere
readonly logs=data/e2e-kube${lane:+/$lane}
failures=0 skip_reasons='' short=0

now() { date +%s.%N; }
# since START: seconds.
since() { awk -v from="$1" -v to="$(now)" 'BEGIN { printf "%.1f", to - from }'; }
figure() { printf 'figure %s %s %s\n' "$1" "$2" "$3"; }
# judge NAME VALUE UNIT GOAL: a time that should be at most so long. How long something takes depends on the machines, so
# it fails only at five times the goal, and never below five seconds.
judge() {
    local verdict=met
    if ! at_most "$2" "$4"; then
        verdict=short
        short=$((short + 1))
    fi
    printf 'figure %s %s %s goal <= %s %s\n' "$1" "$2" "$3" "$4" "$verdict"
    at_most "$2" "$(awk -v goal="$4" 'BEGIN { print (goal > 1 ? 5 * goal : 5) }')" || { echo "FAILED: $1 is many times its goal"; return 1; }
}
at_most() { awk -v value="$1" -v goal="$2" 'BEGIN { exit !(value + 0 == value && value <= goal) }'; }
quietly() { "$@" >/dev/null 2>&1; }
# Collecting garbage is a third of the CPU time of so short a process.
k() { GOGC=off kubectl --namespace "${here:-$namespace}" "$@"; }
# within NAMESPACE COMMAND...
within() { here=$1 "${@:2}"; }
# refuses WORDS COMMAND...: it fails, and says so.
refuses() {
    local said
    if said=$("${@:2}" 2>&1) || [[ $said != *"$1"* ]]; then
        echo "$said"
        return 1
    fi
}
# at_least MINOR: of this Kubernetes.
at_least() { (($(kubectl get --raw /version | jq --raw-output .gitVersion | cut -d . -f 2) >= $1)); }

# check WHAT COMMAND...: counts a failure, and goes on.
check() {
    local what=$1
    shift
    if "$@"; then
        echo "ok: $what"
    else
        echo "FAILED: $what"
        failures=$((failures + 1))
    fi
}
# skip REASON: the scenario counts as skipped, unless something fails.
skip() {
    echo "skipped: $1"
    skip_reasons+=${skip_reasons:+; }${1#"$scenario: "}
}

# await SECONDS WHAT COMMAND...: until the command succeeds and prints nothing; at last fails, with what it
# printed.
await() {
    local begun=$SECONDS limit=$((SECONDS + $1)) what=$2 left
    shift 2
    until left=$("$@" 2>/dev/null) && [[ -z $left ]]; do
        if ((SECONDS >= limit)); then
            printf 'timed out waiting until %s; last seen: %s\n' "$what" "${left:-nothing}" >&2
            return 1
        fi
        # Each look takes a tenth of a second of the processors that the clusters use, so a long wait looks less often.
        if ((SECONDS - begun < 10)); then sleep 0.5; elif ((SECONDS - begun < 60)); then sleep 1; else sleep 3; fi
    done
}

# field CLUSTER JQ: of the cluster as it is.
field() { k get synccluster "$1" --output json | jq --raw-output "$2"; }
# condition CLUSTER TYPE: `STATUS REASON MESSAGE`, if it speaks of the newest spec.
condition() {
    field "$1" ".metadata.generation as \$now | .status.conditions[]?
        | select(.type == \"$2\" and .observedGeneration == \$now) | \"\(.status) \(.reason) \(.message)\""
}
# Print what is missing, as `await` wants it.
unlike() { # CLUSTER TYPE PATTERN
    local is
    is=$(condition "$1" "$2")
    # shellcheck disable=SC2053 # a pattern is wanted
    [[ $is == $3 ]] || echo "$2: ${is:-unknown}"
}
# condition_is CLUSTER TYPE PATTERN
condition_is() { [[ -z $(unlike "$@" | tee >(cat >&2)) ]]; }
unsettled() { # CLUSTER NODES
    field "$1" ".metadata.generation as \$now
        | if .status.observedGeneration == \$now and .status.phase == \"Running\" and .status.readyNodes == $2
            and (.status.nodes | length) == $2 then empty else \"\(.status.phase): \(.status.readyNodes) ready\" end"
}

# apply KIND NAME JSON-OF-SPEC
apply() {
    printf '{"apiVersion":"lockstep.dev/v1alpha1","kind":"%s","metadata":{"name":"%s"},"spec":%s}' "$@" | k apply -f - >/dev/null
}
apply_cluster() { apply SyncCluster "$@"; }
# becomes KIND/NAME REASON: waits until `Ready` has this reason for the newest spec.
becomes() { await "$change_limit" "$1 says $2" other_reason "$@"; }
other_reason() {
    k get "$1" --output json | jq --raw-output --arg reason "$2" '.metadata.generation as $now
        | [.status.conditions[]? | select(.type == "Ready" and .observedGeneration == $now)][0]
        | select(.reason != $reason) | "\(.reason): \(.message)"'
}
# apply_single NAME [JSON-OF-FIELDS]: a cluster of one node.
apply_single() { apply_cluster "$1" "{\"replicationFactor\":1,\"nodes\":1,\"shards\":1,$small${2:+,$2}}"; }
patch_cluster() { k patch synccluster "$1" --type merge --patch "{\"spec\":$2}" >/dev/null; }

# --- what there is ---

readonly operator_label=app.kubernetes.io/name=lockstep-operator
operators() { kubectl -n "$operator_namespace" get pods --selector "$operator_label" "$@"; }
# The pod of the operator that acts.
leader() {
    local holder
    holder=$(kubectl -n "${1:-$operator_namespace}" get lease "$release" --output 'jsonpath={.spec.holderIdentity}')
    echo "${holder%_*}"
}
# How often operators have ended by themselves.
operator_restarts() { operators --output json | jq '[.items[].status.containerStatuses[]?.restartCount] | add // 0'; }

# Whatever the operator may delete or make anew: pods, volumes, and members; none of their addresses.
belongings() {
    local of="app.kubernetes.io/instance=$1"
    k get statefulset "$1" --output json | jq --raw-output '"\(.metadata.uid) of generation \(.metadata.generation)"'
    k get pods,pvc --selector "$of" --output json | jq --raw-output '.items[] | "\(.kind) \(.metadata.name) \(.metadata.uid)"'
    field "$1" '.status.nodes[] | "\(.name) is node \(.id)"'
}
# unchanged CLUSTER BEFORE: fails and shows the difference if anything was made anew.
unchanged() { diff <(echo "$2") <(belongings "$1") >&2; }

# Counts the pods of a cluster that are ready, a few times a second, until `end_count` prints the fewest.
start_count() {
    while k get pods --selector "app.kubernetes.io/instance=$1" --output json; do
        # Each look is a process or two, which what is measured has to share its processors with.
        sleep 0.5
    done 2>/dev/null | jq --unbuffered '[.items[] | select(.metadata.deletionTimestamp == null)
        | select(any(.status.conditions[]?; .type == "Ready" and .status == "True"))] | length' >"$logs/ready" &
    counter=$!
}
end_count() {
    kill "$counter"
    wait "$counter" || true
    sort --numeric-sort "$logs/ready" | head -n 1
}

# record NAME JSONPATH ARGUMENTS-OF-GET...: writes a line to $logs/NAME for each change, until `stop_servers`.
record() {
    rm -f "$logs/$1"
    kubectl --namespace "${here:-$namespace}" get "${@:3}" --watch --output "jsonpath=$2{\"\n\"}" >"$logs/$1" &
    servers+=($!)
    await 30 "$1 is recorded" test -s "$logs/$1"
}
record_degraded() {
    local of='.status.conditions[?(@.type=="Degraded")]'
    record "degraded-$1" "{$of.status} {$of.reason} {$of.message}" synccluster "$1"
}
# never_degraded CLUSTER: since `record_degraded`.
never_degraded() { ! grep '^True' "$logs/degraded-$1"; }

# Only where the machines and the API server can be stopped from here.
has_kube() { command -v kube >/dev/null; }
# favour_pods: on a machine of its own, a pod does not share two cores with the control plane and three kubelets. Here it
# gets them first instead, until the scenario ends.
readonly pod_shares=/sys/fs/cgroup/cpu/k8s.io/cpu.shares
favour_pods() {
    if has_kube && [[ -w $pod_shares ]]; then
        shares_before=$(<"$pod_shares")
        echo 16384 >"$pod_shares"
    fi
}
restore_shares() { [[ -z ${shares_before:-} ]] || echo "$shares_before" >"$pod_shares"; }
machine_of() { k get pod "$1" --output 'jsonpath={.spec.nodeName}'; }
api_silent() { [[ $(kubectl get --raw /readyz) == ok ]] || echo 'not ready'; }

# Servers on this machine, which pods reach at this address. For kind, e2e/kind.sh sets HOST_ADDRESS.
host_address() { echo "${HOST_ADDRESS:-$(ip -4 -json address show cni0 | jq --raw-output '.[0].addr_info[0].local')}"; }
pods_reach_host() { has_kube || [[ -n ${HOST_ADDRESS:-} ]]; }
servers=()
# start_server PORT COMMAND...
start_server() {
    "${@:2}" >"$logs/server-$1.log" 2>&1 &
    servers+=($!)
    await 60 "$2 listens" bash -c ": </dev/tcp/$(host_address)/$1"
}
stop_servers() {
    ((${#servers[@]} == 0)) || kill "${servers[@]}" || true
    servers=()
}

# Which variables name which files of a client's Secret.
readonly shown='{"LOCKSTEP_CA":"ca.crt","LOCKSTEP_CERT":"tls.crt","LOCKSTEP_KEY":"tls.key"}'
readonly bearer='{"LOCKSTEP_CA":"ca.crt","LOCKSTEP_TOKEN_FILE":"token"}'
# client_pod NAME IMAGE ENDPOINT SECRET FILES ARGUMENTS...: its manifest.
client_pod() {
    jq --null-input --compact-output --arg pod "$1" --arg image "$2" --arg endpoint "$3" --arg secret "$4" --argjson files "$5" '{
        apiVersion: "v1", kind: "Pod", metadata: {name: $pod}, spec: {restartPolicy: "Never", containers: [{name: $pod,
        image: $image, imagePullPolicy: "IfNotPresent", args: $ARGS.positional, resources: {requests: {cpu: "50m"}},
        env: [{name: "LOCKSTEP_ENDPOINTS", value: $endpoint}, ($files | to_entries[] | {name: .key, value: "/tls/\(.value)"})],
        volumeMounts: [{name: "tls", mountPath: "/tls"}]}],
        volumes: [{name: "tls", projected: {sources: [{secret: {name: $secret}}]}}]}}' --args -- "${@:6}"
}
# cli CLUSTER ARGUMENTS...: lockstepctl in a pod of its own, with all rights.
cli() { client "$1:7400" "$1-admin-tls" "$shown" "${@:2}"; }
# client ENDPOINT SECRET FILES ARGUMENTS...
client() { client_pod "cli-$RANDOM" "$CLI_IMAGE" "$@" | run_pod; }
# Runs the pod whose manifest it reads, and prints its log.
run_pod() {
    local pod
    pod=$(k create --filename - --output 'jsonpath={.metadata.name}')
    await 60 "$pod has ended" running "$pod" || { k describe pod "$pod"; return 1; }
    k logs "$pod"
    local code
    code=$(k get pod "$pod" --output 'jsonpath={.status.containerStatuses[0].state.terminated.exitCode}')
    quietly k delete pod "$pod" --wait=false
    [[ $code == 0 ]]
}
# cli_refuses WORDS ARGUMENTS...: lockstepctl fails on the cluster demo, and says so.
cli_refuses() { refuses "$1" cli demo "${@:2}"; }
running() {
    local phase
    phase=$(k get pod "$1" --output 'jsonpath={.status.phase}')
    [[ $phase == Succeeded || $phase == Failed ]] || echo "$phase"
}
