# shellcheck shell=bash disable=SC2034,SC2154 # what is not set here is set in e2e/compose/run
# To be sourced by e2e/compose/run: a cluster of the last release is upgraded to this build.

# The longest that the full stop may keep clients waiting, in seconds.
readonly pause_goal=45
readonly old_node=lockstep-node:46cadaa1 old_cli=lockstep-cli:46cadaa1 old_load=lockstep-load:46cadaa1

# That release's own files start the cluster, and its own clients use it throughout.
scenario_from_46cadaa1() {
    [[ -n ${PROGRAMS_46CADAA1:-} ]] || skip 'PROGRAMS_46CADAA1 names no programs of that release'
    local load_image=$old_load hold=(lock run --ttl 10m held --) cluster before said
    clean_up
    start_old_cluster
    cluster=$(old_client --output json status | jq --raw-output .cluster_id)
    start_load
    start_services upgrade
    # Its command waits for the same lock, so it never ends.
    quietly old_container --detach --name "$holder" "$old_cli" "${hold[@]}" lockstepctl "${hold[@]}" lockstepctl version
    await 30 'the lock is held' quietly held_token
    before=$(held_token; old_token)

    said=$(docker/up)
    check 'upgrade: all nodes are stopped first' grep --quiet 'stopping all nodes' <<<"$said"
    watch_cluster
    check 'upgrade: the same cluster, at the newest version' \
        test "$(status | jq --raw-output '"\(.cluster_id) \(.cluster_version)"')" = "$cluster $("$programs/lockstep-node" version | cluster_version min)"
    check 'upgrade: the lock is still held' test "$(held_token)" = "${before%$'\n'*}"
    check 'upgrade: its holder still runs' test "$("$docker" inspect --format '{{.State.Status}}' "$holder")" = running
    check 'upgrade: tokens rise' test "$(old_token)" -gt "${before#*$'\n'}"
    check 'upgrade: no violations' end_load
    end_services upgrade
    judge_pause "$load" "$load-queue" "$load-cache"
    copy_credentials
    check_host upgrade
    said=$(docker/up)
    check 'upgrade: the next start stops nothing' test "$(grep --count 'stopping all nodes' <<<"$said")" = 0
    quietly "$docker" rm --force "$holder"
}

start_old_cluster() {
    local -x LOCKSTEP_NODE_IMAGE=$old_node LOCKSTEP_CLI_IMAGE=$old_cli
    BINARIES=prebuilt docker/images "$PROGRAMS_46CADAA1" node cli
    build_load "$PROGRAMS_46CADAA1" "$old_load"
    # The proxy's user reads a file in it.
    (umask 022 && git archive 46cadaa1 docker | tar --extract --directory "$secrets")
    "$secrets/docker/up"
}
old_container() { "$docker" run "${as_admin[@]}" --network "$LOCKSTEP_NETWORK" --env LOCKSTEP_ENDPOINTS=node:7400 "$@"; }
old_client() { old_container --rm "$old_cli" "$@"; }
highest_token() { jq --exit-status '[.. | .token? | numbers] | max'; }
held_token() { old_client --output json lock show held | highest_token; }
# The fencing token of a new grant.
old_token() { old_client lock run fence -- lockstepctl --output json lock show fence | highest_token; }

# judge_pause CONTAINER...: the longest that any of these loads was not served.
judge_pause() {
    local container pause verdict=met
    pause=$(for container; do gap "$container"; done | sort --general-numeric-sort | tail -n 1)
    at_most "$pause" "$pause_goal" || verdict=short
    echo "figure compose_upgrade_pause $pause s goal <= $pause_goal $verdict"
    check "upgrade: service pauses for at most $pause_goal s" test "$verdict" = met
}
