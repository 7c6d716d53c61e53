# shellcheck shell=bash disable=SC2034,SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Backups to S3 and to a volume, clusters that start from them, and recovery without one.

# token CLUSTER: the fencing token of a new grant.
token() { cli "$1" lock run fence -- lockstepctl --output json lock show fence | jq '[.. | .token? | numbers] | max'; }
s3() { curl --silent --fail --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user e2e:e2e --cacert "$logs/s3-ca.crt" "${@:2}" "https://$(host_address):19000/backups$1"; }
files() { s3 '' | grep --only-matching '<Key>[^<]*' | cut -d '>' -f 2; }
start_s3() {
    local moto=${MOTO:-$HOME/.cache/lockstep/moto}
    [[ -x $moto/bin/moto_server ]] || { python3 -m venv "$moto" && "$moto/bin/pip" install --quiet 'moto[s3]' flask flask-cors; }
    s3_certificate s3-ca
    s3_certificate s3 -CA "$logs/s3-ca.crt" -CAkey "$logs/s3-ca.key" -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$(host_address)"
    start_server 19000 "$moto/bin/moto_server" --host "$(host_address)" --port 19000 --ssl-cert "$logs/s3.crt" --ssl-key "$logs/s3.key"
    quietly s3 '' --request PUT
}
# s3_certificate NAME [OPTION...]
s3_certificate() { quietly openssl req -x509 -newkey rsa:2048 -nodes -subj "/CN=$1" -keyout "$logs/$1.key" -out "$logs/$1.crt" "${@:2}"; }
# completed JQ: of each completed backup of the schedule.
completed() {
    k get syncbackups --selector lockstep.dev/schedule=often --output json | jq --raw-output ".items[] | select(.status.phase == \"Completed\") | $1"
}
none_completed() { [[ -n $(completed .metadata.name) ]] || echo none; }

scenario_backup() {
    if ! pods_reach_host; then
        skip 'backup: pods cannot reach a server on this machine'
        return
    fi
    local store first
    start_s3
    store='{"s3":{"bucket":"backups","prefix":"e2e","endpoint":"https://'$(host_address)':19000","secretName":"s3"},"encryption":{"secretName":"backup-keys"}}'
    k create secret generic s3 --from-literal AWS_ACCESS_KEY_ID=e2e --from-literal AWS_SECRET_ACCESS_KEY=e2e --from-file "ca.crt=$logs/s3-ca.crt" >/dev/null
    new_keys backup-keys
    apply_queue saved '"deletionPolicy":"Delete"'
    becomes syncqueue/saved AsWanted
    cli demo queue publish saved --file /etc/os-release
    start_load demo --sessions-survive
    apply SyncBackupSchedule often '{"clusterRef":{"name":"demo"},"schedule":"* * * * *","timeZone":"Asia/Kolkata","retention":{"keepLast":1},"store":'"$store}"
    apply SyncBackup astray '{"clusterRef":{"name":"demo"},"store":'"${store/\"backups\"/\"missing\"}}"
    await "$change_limit" 'a backup has completed' none_completed
    first=$(completed '"\(.metadata.name) \(.status.file)"' | head -n 1)
    check 'backup: no violations' end_load
    check 'backup: retention deletes the older one' await "$change_limit" 'it has' k get syncbackup "${first% *}" --ignore-not-found --output name
    k delete syncbackupschedule often >/dev/null
    check 'backup: and its file' test "$(files | grep --count "${first#* }")" = 0
    check 'backup: a missing bucket is a failure' becomes syncbackup/astray BackupFailed
    restore_elsewhere "$(completed '{store: .spec.store, file: .status.file, sha256: .status.sha256} | tojson' | tail -n 1)"
    k delete syncbackups --all --timeout 60s >/dev/null
    check 'backup: with Retain the file stays' test -n "$(files)"
    [[ ! -x $PLUGIN ]] || check 'backup: the plugin lists it' grep --line-regexp "e2e/$(list_backups "$store" | head -n 1)" <(files)
    k delete syncqueue/saved secret/s3 secret/backup-keys --timeout 60s >/dev/null
    stop_servers
}

# restore_elsewhere JSON-OF-SOURCE
restore_elsewhere() {
    local before start
    check 'backup: the checksum is that of the file' test "$(s3 "/e2e/$(jq --raw-output .file <<<"$1")" | sha256sum)" = "$(jq --raw-output .sha256 <<<"$1")  -"
    before=$(token demo)
    kubectl create namespace "$elsewhere" >/dev/null
    kubectl label namespace "$elsewhere" pod-security.kubernetes.io/enforce=restricted >/dev/null
    k get secret s3 backup-keys --output json | jq '.items[] | .metadata |= {name}' | within "$elsewhere" k create -f - >/dev/null
    local here=$elsewhere
    apply_single moved '"bootstrap":{"recovery":{"source":'"$(jq 'del(.store.encryption)' <<<"$1")}}"
    check 'restore: it fails without the key' becomes synccluster/moved NotRestored
    condition moved Degraded
    check 'restore: clients are led nowhere' test -z "$(k get endpoints moved --output 'jsonpath={.subsets}' 2>/dev/null)"
    start=$(now)
    patch_cluster moved "{\"bootstrap\":{\"recovery\":{\"source\":$1}}}"
    k delete jobs --all >/dev/null
    becomes synccluster/moved AsWanted
    figure restore "$(since "$start")" s
    kubectl label namespace "$elsewhere" pod-security.kubernetes.io/enforce- >/dev/null
    check 'restore: tokens grow' test "$(token moved)" -gt "$before"
    check 'restore: the message is there' grep PRETTY_NAME <(cli moved queue consume saved --count 1 --wait 20s)
    kubectl delete namespace "$elsewhere" --wait=false >/dev/null
}

scenario_backup_volume() {
    local before
    cli demo cache ns create saved
    cli demo cache put saved key remembered
    cli demo queue create orders
    cli demo queue publish orders --file /etc/os-release
    k apply -f examples/kubernetes/backup.yaml >/dev/null
    becomes syncbackup/first Completed
    before=$(token demo)
    apply_single restored '"bootstrap":{"recovery":{"backupRef":{"name":"first"}}}'
    becomes synccluster/restored AsWanted
    check 'volume: it will not be restored again' test -z "$(k get pvc data-restored-0 --output 'jsonpath={.metadata.annotations}' | grep restoring)"
    check 'volume: tokens grow' test "$(token restored)" -gt "$before"
    check 'volume: the value is there' test "$(cli restored cache get saved key)" = remembered
    restore_latest
    restore_chosen
    k patch syncbackup first --type merge --patch '{"spec":{"deletionPolicy":"Delete"}}' >/dev/null
    becomes syncbackup/first Completed
    check 'volume: the backup is deleted' k delete syncbackup first --cascade=foreground --timeout 120s
    k delete synccluster/restored syncbackupschedule/nightly >/dev/null
    k delete jobs --all >/dev/null
    k delete pvc backups --wait=false >/dev/null
    cli demo cache ns rm saved </dev/null
}

# Into demo, from the backup that `backup_volume` has taken.
restore_chosen() {
    local from='"clusterRef":{"name":"demo"},"backupRef":{"name":"first"}'
    k apply -f examples/kubernetes/partial-restore.yaml >/dev/null
    becomes syncrestore/orders Completed
    check 'chosen: the message is in the new queue' grep PRETTY_NAME <(cli demo queue consume orders-restored --count 1 --wait 20s)
    cli demo cache put saved key newer
    apply SyncRestore over "{$from,\"namespaces\":[{\"name\":\"saved\"}]}"
    becomes syncrestore/over RestoreFailed
    check 'chosen: data is not overwritten' test "$(cli demo cache get saved key)" = newer
    cli demo cache ns rm saved </dev/null
    apply SyncRestore undo "{$from,\"namespaces\":[{\"name\":\"saved\"}]}"
    becomes syncrestore/undo Completed
    check 'chosen: a deleted namespace is back' test "$(cli demo cache get saved key)" = remembered
    k delete syncrestores --all --timeout 60s >/dev/null
    cli demo queue rm orders </dev/null
    cli demo queue rm orders-restored </dev/null
}

# From the volume on which `backup_volume` has saved demo.
restore_latest() {
    local store='"store":{"volume":{"claimName":"backups"}}'
    apply_single latest '"bootstrap":{"recovery":{"latest":{'"$store"',"cluster":"'"$namespace"'/demo"}}}'
    apply_single unsaved '"bootstrap":{"recovery":{"latest":{'"$store}}}"
    becomes synccluster/latest AsWanted
    check 'latest: the value is there' test "$(cli latest cache get saved key)" = remembered
    becomes synccluster/unsaved AsWanted
    check 'latest: a cluster without backups starts empty' grep --quiet 'starts empty' <(k logs --selector lockstep.dev/cluster=unsaved --container transfer)
    k delete synccluster latest unsaved >/dev/null
}

scenario_recover() {
    if [[ ! -x $PLUGIN ]]; then
        skip 'recover: PLUGIN names no program'
        return
    fi
    local before start recover=("$PLUGIN" --namespace "$namespace" --cluster broken recover)
    new_keys broken-keys
    apply_cluster broken "{\"shards\":1,\"encryption\":{\"secretName\":\"broken-keys\"},$small}"
    becomes synccluster/broken AsWanted
    cli broken queue create saved
    cli broken queue publish saved --file /etc/os-release
    before=$(token broken)
    check 'recover: not while it serves' refuses 'nothing to recover' "${recover[@]}" broken-1 --yes
    k delete pvc/data-broken-{0,2} pod/broken-{0,2} --timeout 120s >/dev/null
    becomes synccluster/broken QuorumLost
    await 60 'broken is not available' unlike broken Available 'False *'
    await 120 'the lost pods have new volumes' quietly k get pvc/data-broken-{0,2} pod/broken-{0,2}
    check 'recover: no volume is given up unasked' refuses --lost "${recover[@]}" broken-1 --yes
    recover+=(--lost 'broken-0,broken-2')
    check 'recover: not without consent' refuses 'pass --yes' "${recover[@]}" broken-1 </dev/null
    start=$(now)
    "${recover[@]}" broken-1 --yes
    await "$change_limit" 'broken is as wanted' unsettled broken 3
    figure recover "$(since "$start")" s
    check 'recover: tokens grow' test "$(token broken)" -gt "$before"
    check 'recover: the message is there' grep PRETTY_NAME <(cli broken queue consume saved --count 1 --wait 20s)
    k delete synccluster/broken secret/broken-keys --timeout 60s >/dev/null
}
