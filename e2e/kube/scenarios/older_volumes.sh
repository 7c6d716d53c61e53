# shellcheck shell=bash disable=SC2034,SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Volumes that are put back in place, as from snapshots of their blocks: one, and then all three.

# The least jump of tokens after a majority has gone back.
readonly token_jump=$((1 << 40))

scenario_older_volumes() {
    if ! has_kube; then
        skip 'older_volumes: volumes of this cluster cannot be copied from here'
        return
    fi
    local before after start
    apply_cluster older "{\"shards\":1,$small}"
    becomes synccluster/older AsWanted
    cli older cache ns create days
    cli older cache put days k monday
    stop_older
    # A snapshot of blocks keeps the identity of the file `epoch`, so only peers and the operator can tell.
    on_volumes 'cp -a data saved && ln -f data/epoch saved/epoch' 0 1 2
    start_older
    cli older cache put days k tuesday
    before=$(token older)
    await "$change_limit" 'the operator has noted later epochs than were saved' epochs_not_noted

    stop_older
    put_back 1
    start_older
    check 'one older volume: it is noticed' grep --quiet 'may be an older copy' <(k logs older-1)
    check 'one older volume: no write is lost' test "$(cli older cache get days k)" = tuesday
    after=$(token older)
    check 'one older volume: tokens grow, and do not jump' test "$before" -lt "$after" -a "$after" -lt "$token_jump"

    stop_older
    put_back 0 1 2
    start=$(now)
    start_older
    figure older_volumes_to_settled "$(since "$start")" s
    check 'three older volumes: their data is served' test "$(cli older cache get days k)" = monday
    check 'three older volumes: tokens jump' test "$(token older)" -gt "$token_jump"
    k delete synccluster older --timeout 60s >/dev/null
}

stop_older() {
    patch_cluster older '{"state":"Stopped"}'
    await 120 'older has stopped' pods_of older
}
start_older() {
    patch_cluster older '{"state":"Running"}'
    await "$change_limit" 'older is as wanted' unsettled older 3
}
# put_back ORDINAL...
put_back() { on_volumes 'rm -r data && cp -a saved data && ln -f saved/epoch data/epoch' "$@"; }

# on_volumes COMMAND ORDINAL...: in the root of each volume.
on_volumes() {
    local ordinal machine path
    for ordinal in "${@:2}"; do
        read -r machine path < <(kubectl get pv "$(k get pvc "data-older-$ordinal" --output 'jsonpath={.spec.volumeName}')" --output json |
            jq --raw-output '.spec | "\(.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].values[0]) \(.local.path)"')
        on_machine "$machine" "cd '$path' && $1"
    done
}

epochs_not_noted() {
    local ordinal saved noted
    for ordinal in 0 1 2; do
        saved=$(on_volumes 'od --address-radix=n --format=u8 --endian=big --skip-bytes=16 --read-bytes=8 saved/epoch' "$ordinal")
        noted=$(k get pvc "data-older-$ordinal" --output 'jsonpath={.metadata.annotations.lockstep\.dev/epoch}')
        [[ -n $noted ]] && ((${noted##* } > saved)) || echo "older-$ordinal: $noted"
    done
}
