# shellcheck shell=bash disable=SC2034,SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Every command in docs/*/kubernetes*.md, as it stands there, from installing to uninstalling.

scenario_pages() {
    can_follow_pages || return 0
    if ! at_least 23; then
        skip 'pages: kubectl wait knows no JSONPath here'
        return
    fi
    local here=default desk=$root/$logs/pages
    prepare_desk
    # The scenarios `example` and `takeover` follow these.
    commands '(Install|Remove it|Move from install.yaml to Helm)' >"$desk/followed"
    follow 'Install with Helm' 'Create a cluster' 'Queues and caches' 'Rotate a token' 'ServiceAccounts and OpenID Connect' 'Encryption at rest'
    follow 'Scale, upgrade, break' 'Backups on Kubernetes' Restore
    k delete synccluster restored >/dev/null
    follow Tenants
    kubectl delete namespace shop search platform --wait=false >/dev/null
    kubectl create namespace apps >/dev/null
    within apps apply_single orders
    follow Upgrade 'Roll back'
    within apps becomes synccluster/orders AsWanted
    follow 'kubectl lockstep'
    kubectl delete namespace apps --wait=false >/dev/null
    await 120 'demo has stopped' podless
    k delete pvc data-demo-{1,2} >/dev/null
    patch_cluster demo '{"state":"Running"}'
    becomes synccluster/demo QuorumLost
    follow 'Lost quorum'
    await "$change_limit" 'demo is as wanted' unsettled demo 3
    follow Uninstall
    check 'pages: no command was left out' diff <(commands '.*' | sort) <(sort "$desk/followed")
    clean_up_pages
}

# Whether the scenario installs where the manual says, which it does only on a Kubernetes of its own.
follows_pages() { [[ ' pages example takeover ' == *" ${scenario:-} "* ]] && is_disposable && [[ $OPERATOR_IMAGE == lockstep-operator:dev ]]; }
# e2e/kind.sh sets DISPOSABLE. `pages` also expands volumes, which kind cannot.
is_disposable() { has_kube || [[ -n ${DISPOSABLE:-} && $scenario =~ ^(example|takeover)$ ]]; }
clean_up_pages() {
    local here=default
    # Before the operator, or their finalizers would hold up the CRDs, and so every later scenario.
    quietly k delete syncclusters,syncschedules,synctopics,syncqueues,synccaches,syncusers,syncbackupschedules,syncbackups --all --timeout 60s || true
    quietly kubectl delete namespace shop search platform apps --ignore-not-found --timeout 120s || true
    quietly k delete clusterrolebinding/lockstep-demo secret/sealed-keys pod/billing {job,configmap}/shop pvc/backups --ignore-not-found --wait=false || true
    quietly k delete pvc,secrets --selector app.kubernetes.io/name=lockstep --wait=false || true
    # The charts' objects have the same names, and Helm's records go with the namespace.
    quietly kubectl delete --filename charts/install.yaml --ignore-not-found --timeout 120s || true
}

can_follow_pages() {
    if ! is_disposable || [[ ! -x $PLUGIN || $OPERATOR_IMAGE != lockstep-operator:dev ]]; then
        skip "$scenario: it needs the plugin, the images of make images, and a Kubernetes whose default namespace may be emptied"
        return 1
    fi
}
# The reader's working directory, and a Kubernetes without Lockstep.
prepare_desk() {
    remove_lockstep
    rm -rf "$desk" && mkdir "$desk"
    ln --symbolic "$root"/{charts,crds,examples} "$(realpath "$PLUGIN")" "$desk"
    ln --symbolic /bin/true "$desk/backup.sh"
}

# commands HEADING: those of that section, one a line.
commands() {
    awk -v wanted="^#+ $1\$" '/^```/ { fence = fence ? "" : $0; next }
        !fence && /^#/ { found = $0 ~ wanted }
        found && fence ~ /^```sh/' docs/*/kubernetes*.md
}
# follow HEADING...
follow() {
    local heading line lines
    for heading in "$@"; do
        mapfile -t lines < <(commands "$heading")
        for line in "${lines[@]}"; do
            echo "$line" >>"$desk/followed"
            check "pages: ${line%%  *}" typed "$line"
            # A reader watches each change to its end.
            [[ $heading != Scale* ]] || await "$change_limit" 'demo is as wanted' unsettled demo "$(field demo .spec.nodes)"
        done
    done
}
# typed LINE: at a terminal. What runs until it is interrupted must have printed something by then.
typed() {
    local line=$1 answers=
    case $line in
    *--watch* | *--follow* | *' console '*) line="timeout 5 ${line%%#*} >printed </dev/null; [[ \$? == 124 && -s printed ]]" ;;
    *' recover '*) answers=$'stop\nrecover' ;;
    esac
    (cd "$desk" && PATH=$desk:$PATH SHELL=$BASH timeout 600 script --quiet --return --command "$line" typed <<<"$answers" >/dev/null) ||
        { cat "$desk/typed" && return 1; }
}
