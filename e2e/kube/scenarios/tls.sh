# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# TLS by default: used with a certificate, refused without, and with new certificates under load.

scenario_tls() {
    local start
    start=$(now)
    apply_cluster secure "{$small}"
    await "$create_limit" 'secure is available' unlike secure Available 'True *'
    figure tls_create_to_available "$(since "$start")" s
    await "$create_limit" 'secure is as wanted' unsettled secure 3
    check 'tls: a lock is taken with the certificate' certified "$shown" lock run hello -- lockstepctl lock show hello
    check 'tls: plain text is refused' turned_away 'speaks TLS' '{}' lock ls
    check 'tls: who shows no certificate is refused' turned_away 'did not say who you are' '{"LOCKSTEP_CA":"ca.crt"}' lock ls
    check 'tls: what no rule allows is refused' turned_away 'may not' "$shown" queue create forbidden
    if [[ -x $PLUGIN ]]; then
        check 'tls: the plugin has a certificate, too' quietly timeout 60 "$PLUGIN" --namespace "$namespace" --cluster secure status
    fi
    new_certificates
    k delete synccluster secure --timeout 60s >/dev/null
    await 120 'its pods are gone' pods_of secure
}

# All nodes get new certificates while messages go through a queue, and their consumer holds a lock.
new_certificates() {
    local start before
    printf '{"apiVersion":"lockstep.dev/v1alpha1","kind":"SyncQueue","metadata":{"name":"sealed"},"spec":{"clusterRef":{"name":"secure"},"deletionPolicy":"Delete"}}' |
        k apply -f - >/dev/null
    await 60 'sealed is available' queue_unlike sealed 'True AsWanted'
    before=$(belongings secure)
    touch "$logs/publishing"
    lines | tee "$logs/published" | k run publisher --stdin --quiet --image "$CLI_IMAGE" --restart Never \
        --overrides "$(certified_pod publisher "$shown" queue publish sealed)" >"$logs/publisher" 2>&1 &
    publisher=$!
    certified_pod consumer "$shown" lock run consumer -- lockstepctl queue consume sealed --wait 30s | quietly k create --filename -
    start=$(now)
    patch_cluster secure '{"tls":{"hosts":["locks.example.com"]}}'
    await 240 'every node uses its new certificate' certificates_old
    figure tls_renewal "$(since "$start")" s
    check 'tls: every message is published meanwhile' end_publishing
    await 120 'all are consumed' running consumer
    k logs consumer | grep '^message ' | sort >"$logs/consumed"
    check 'tls: every message is consumed, and no other' diff <(sort "$logs/published") <(uniq "$logs/consumed")
    check 'tls: the lock was never lost' test "$(k get pod consumer --output 'jsonpath={.status.phase}')" = Succeeded
    check 'tls: no pod was made anew' test "$(grep Pod <<<"$before")" = "$(belongings secure | grep Pod)"
    quietly k delete pod publisher consumer
    k delete syncqueue sealed --timeout 60s >/dev/null
}
certificates_old() {
    local pod
    for pod in secure-0 secure-1 secure-2; do
        not_reloaded "$pod"
    done
}

# certified_pod NAME FILES ARGUMENTS...: a pod with lockstepctl and the Secret of the cluster's clients. FILES says which
# variables name which files of it.
certified_pod() {
    client_pod "$1" "$CLI_IMAGE" secure:7400 secure-client-tls "${@:2}" |
        jq --compact-output '.spec.containers[0] |= (.stdin = (.name == "publisher") | .stdinOnce = .stdin)'
}
# certified FILES ARGUMENTS...: lockstepctl to its end, in such a pod.
certified() { client secure:7400 secure-client-tls "$@"; }
# turned_away WORDS FILES ARGUMENTS...: it fails, and says so.
turned_away() { refuses "$1" certified "${@:2}"; }

# A line every few milliseconds, until `end_publishing`, which fails unless all were stored.
lines() {
    local number
    for ((number = 1; ; number++)); do
        [[ -e $logs/publishing ]] || break
        echo "message $number"
        sleep 0.02
    done
}
end_publishing() {
    rm "$logs/publishing"
    wait "$publisher" || { cat "$logs/publisher" && return 1; }
}
