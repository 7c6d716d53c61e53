# shellcheck shell=bash disable=SC2034,SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Objects that are exported without status, UID and owners, deleted, and created again; and a restore with none of them.

readonly phoenix=app.kubernetes.io/instance=phoenix phoenix_store='{"volume":{"claimName":"ashes"}}'

# export_objects ARGUMENTS-OF-GET...: what a restoring program keeps.
export_objects() {
    k get "$@" --output json | jq '.items[]? // . | del(.status) | .metadata |= {name, labels, annotations}
        | if .spec.clusterIP != "None" then del(.spec.clusterIP, .spec.clusterIPs) else . end
        | del(.metadata.annotations["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"])'
}
# create_exported KIND...: in this order.
create_exported() {
    jq --slurp '$ARGS.positional[] as $kind | .[] | select(.kind == $kind)' "$logs/exported.json" --args "$@" | k create -f - >/dev/null
}
phoenix_ctl() { timeout 60 "$PLUGIN" --namespace "${here:-$namespace}" --cluster phoenix "$@"; }
# list_backups JSON-OF-STORE: the files.
list_backups() { "$PLUGIN" --namespace "$namespace" backups "$1" | awk 'NR > 1 { print $3 }'; }
# All that must be the same after a restore.
phoenix_meaning() {
    local object
    for object in synccluster/phoenix syncqueue/embers synctopic/sparks synccache/days syncuser/keeper; do
        becomes "$object" AsWanted
    done
    becomes syncbackup/monday Completed
    becomes syncbackupschedule/yearly Scheduled
    k get synccluster/phoenix syncbackupschedule/yearly syncbackup/monday secret/{keeper,phoenix-admin-tls} --output json |
        jq '.items[] | [.metadata.annotations["lockstep.dev/cluster-id", "lockstep.dev/schedule-uid"],
            .status.file, .status.sha256, .data.token, .data["ca.crt"]]'
}
redis_left() { k get service/phoenix pod/phoenix-0 secret/keeper --output json | grep --only-matching -E '"port": 6379|REDIS_LISTEN|REDIS_URL' || true; }

scenario_disaster() {
    if [[ ! -x $PLUGIN ]]; then
        skip 'disaster: PLUGIN names no program'
        return
    fi
    local of='"clusterRef":{"name":"phoenix"}' file
    local objects=(synccluster/phoenix syncqueue/embers synctopic/sparks synccache/days syncuser/keeper syncbackup/monday syncbackupschedule/yearly secret/keeper)
    local owned=('statefulset,service,serviceaccount,secret,pdb,networkpolicy' --selector "$phoenix")
    sed '/^---/,$d; s/name: backups/name: ashes/' examples/kubernetes/backup.yaml | k apply -f - >/dev/null
    apply_single phoenix '"protocols":{"redis":true}'
    patch_cluster phoenix '{"storage":{"reclaimPolicy":"Retain"}}'
    becomes synccluster/phoenix AsWanted
    apply SyncQueue embers "{$of}"
    apply SyncCache days "{$of}"
    apply SyncTopic sparks "{$of,"'"subscriptions":[{"queueName":"embers"}]}'
    apply SyncUser keeper "{$of}"
    apply SyncBackupSchedule yearly "{$of,\"schedule\":\"0 0 1 1 *\",\"store\":$phoenix_store}"
    becomes synccache/days AsWanted
    phoenix_ctl cache put days k monday
    apply SyncBackup monday "{$of,\"store\":$phoenix_store}"
    phoenix_meaning >"$logs/meant"
    phoenix_ctl cache put days k tuesday
    { export_objects "${objects[@]}" && export_objects "${owned[@]}" && export_objects pvc/data-phoenix-0; } >"$logs/exported.json"

    delete_phoenix
    # Not every provisioner can retain a volume, so the claim stays for now, and only loses its field owners.
    k patch pvc data-phoenix-0 --type merge --patch '{"metadata":{"managedFields":[{}]}}' >/dev/null
    # The owners come first, which is the harder order.
    create_exported Sync{Backup,BackupSchedule,Topic,User,Queue,Cache,Cluster} Service ServiceAccount PodDisruptionBudget NetworkPolicy StatefulSet Secret
    phoenix_meaning >"$logs/means"
    check 'disaster: ids, files, tokens and the CA are the same' cmp "$logs/meant" "$logs/means"
    check 'disaster: so is the data' test "$(phoenix_ctl cache get days k)" = tuesday
    patch_cluster phoenix '{"protocols":{"redis":false}}'
    becomes synccluster/phoenix AsWanted
    check 'disaster: a setting can be turned off' await 90 'Redis is gone' redis_left

    file=$(k get syncbackup monday --output 'jsonpath={.status.file}')
    delete_phoenix
    k delete pvc data-phoenix-0 --timeout 60s >/dev/null
    check 'disaster: with no object left, the store lists its one backup' test "$(list_backups "$phoenix_store")" = "$file"
    restore_over_moved_volumes "$file"
    delete_phoenix
    k delete pvc ashes data-phoenix-0 --wait=false >/dev/null
}

delete_phoenix() {
    k delete "${objects[@]}" secret/phoenix-ca --ignore-not-found --timeout 120s >/dev/null
    await 120 'all that phoenix owned is gone' k get "pod,${owned[0]}" --selector "$phoenix" --output name
}

# restore_over_moved_volumes FILE: the claim says that it is from another namespace, and the condition's remedy is followed.
restore_over_moved_volumes() {
    local remedy
    jq 'select(.kind == "PersistentVolumeClaim") | del(.spec.volumeName) | .metadata.annotations["lockstep.dev/origin"] = "old/phoenix"' \
        "$logs/exported.json" | k create -f - >/dev/null
    create_exported SyncCluster SyncCache
    becomes synccluster/phoenix VolumesMoved
    read -ra remedy <<<"$(condition phoenix Degraded | sed 's/.*: kubectl //')"
    patch_cluster phoenix "{\"bootstrap\":{\"recovery\":{\"source\":{\"store\":$phoenix_store,\"file\":\"$1\"}}}}"
    kubectl "${remedy[@]}"
    becomes synccluster/phoenix AsWanted
    check 'disaster: without volumes, the old SyncCluster starts from that file' test "$(phoenix_ctl cache get days k)" = monday
}
