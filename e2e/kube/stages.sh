# shellcheck shell=bash disable=SC2034,SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# To be sourced by e2e/kube/run: all scenarios, and which of them run at the same time.
#
# Scenarios that cannot disturb each other run in lanes, each in a namespace of its own. The first lane of a stage only waits,
# and always runs beside the others.

# How many other lanes run at a time. One with this many clients of each service takes about a core, and starved nodes lose
# their majority.
: "${LANES:=$(nproc)}"
readonly lane_clients=4

# These leave the operator, the API server and the machines alone.
readonly sharing_the_operator=(
    'authority'
    'plugin roles queue schedule cache grow user tenants redis accounts backup_volume bad_specs namespace backup'
    'roll services kill volume stop'
    'missing_secret scaled_by_hand sidecar denied_policy quota bad_image deleted_objects foreign foreign_objects'
    'tls issuer given to_tls manifests report recover protection platform'
    'disaster remedies storage_class next_version older_volumes'
    'node_addresses autogrow full_disk protocols tokens client_ports'
)
# These stop, change or watch the operator, so each lane has its own, with `watchNamespaces`.
readonly with_own_operators=(
    'strict'
    'operators keys operator_killed'
    'upgrade_nodes upgrade health gitops operator_name'
)
# So does this one, and its twenty clusters would starve those of any other lane.
readonly alone=idle
# These need all of Kubernetes, or a quiet machine. The first five begin without Lockstep installed.
readonly first_stage='example takeover pages from_46cadaa1 install create lock scale roll_image partition_gaps nearly_full isolated slow_links'
readonly last_stage='partition zones spread releases stale_crd foreign_monitor api_server drain machine_back drain_replacing operator_machine machine delete rbac'

run_stages() {
    is_staged=1
    # shellcheck disable=SC2206 # they are words
    scenarios=($first_stage ${sharing_the_operator[*]} ${with_own_operators[*]} $alone $last_stage)
    # shellcheck disable=SC2086
    run_in_turn $first_stage
    run_shared_lanes
    run_own_lanes "${with_own_operators[@]}"
    # shellcheck disable=SC2086
    run_in_turn $last_stage
    judge suite "$SECONDS" s "$suite_goal"
}

run_shared_lanes() {
    ensure_installed
    run_lanes shared "${sharing_the_operator[@]}"
}
# run_own_lanes LANE...
run_own_lanes() {
    ensure_installed
    scale_operator 0
    OWN_OPERATOR=1 run_lanes own "$@"
    OWN_OPERATOR=1 run_lanes alone "$alone"
    scale_operator 1
}

# run_stage NAME: one stage, without the scenario that needs the images of the last release.
run_stage() {
    # shellcheck disable=SC2086 # they are words
    case $1 in
    stage-first) run_in_turn ${first_stage/from_46cadaa1/} rbac ;;
    stage-shared)
        run_shared_lanes
        run_in_turn rbac
        ;;
    stage-own)
        run_own_lanes "${with_own_operators[@]}"
        run_in_turn rbac
        ;;
    stage-last) run_in_turn $last_stage ;;
    esac
}

# run_lanes NAME LANE...: runs this script once for each lane, and adds up their counts.
run_lanes() {
    local name words names=() running=() at=0 p f
    for words in "${@:2}"; do
        while (($(ps -o pid= -p "${running[*]:-0}" 2>/dev/null | wc --lines) >= LANES)); do
            sleep 0.5
        done
        name=$1-$((at += 1))
        names+=("$name")
        echo "=== the lane $name ($SECONDS s): $words"
        # shellcheck disable=SC2086 # they are words
        LANE=$name KEEP='' LOAD_CLIENTS=${LOAD_CLIENTS:-$lane_clients} e2e/kube/run $words 2>&1 | tee "$logs/$name.log" |
            sed --unbuffered "/^SKIPPED /d; s/^/$name | /" &
        ((at == 1)) || running+=($!)
    done
    wait
    for name in "${names[@]}"; do
        read -r p f < <(sed -nE 's/^([0-9]+) passed, ([0-9]+) failed, .*/\1 \2/p' "$logs/$name.log") || p=0 f=1
        passed=$((passed + p)) failed=$((failed + f))
        mapfile -t -O "${#skipped[@]}" skipped < <(sed -n 's/^SKIPPED kube: //p' "$logs/$name.log")
        short=$((short + $(grep --count '^figure .* short$' "$logs/$name.log" || true)))
    done
}
