# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Users by manifest: with tokens, certificates and ServiceAccounts, in the cluster's namespace and in others.

# entry SECRET NAME
entry() { k get secret "$1" --output json | jq --join-output --arg name "$2" '.data[$name] | @base64d'; }
# apply_user NAME PREFIX POLICY [TYPE]: of demo, for locks.
apply_user() {
    apply SyncUser "$1" '{"clusterRef":{"name":"demo","namespace":"'"$namespace"'"},"deletionPolicy":"'"$3"'",
        "authentication":{"type":"'"${4:-token}"'"},"permissions":[{"service":"lock","prefix":"'"$2"'","verbs":["use"]}]}'
}
# locks SECRET FILES LOCK: with nothing but the Secret.
locks() { client "$(entry "$1" endpoint)" "$1" "$2" lock run "$3" -- lockstepctl version; }
# copy_secret FROM TO
copy_secret() { k get secret "$1" --output json | jq --arg name "$2" '.metadata = {name: $name}' | k apply -f - >/dev/null; }
users_like() { cli demo user ls | awk -v name="$1" 'index($0, name)'; }

scenario_user() {
    check 'user: the token of admin is known' quietly client demo:7400 demo-admin-tls "$bearer" status
    apply_user billing a/ Retain
    apply_user shipping a/ Delete tls
    becomes syncuser/billing AsWanted
    check 'user: a token takes its lock' locks billing "$bearer" a/1
    check 'user: and no other' refuses 'may not' locks billing "$bearer" b/1
    check 'user: a certificate takes its lock' locks shipping "$shown" a/1
    check 'user: lockstepctl may not delete it' cli_refuses "SyncUser $namespace/billing" user rm "$namespace.billing"
    copy_secret billing leaked
    k delete secret billing >/dev/null
    apply_user billing b/ Retain
    becomes syncuser/billing AsWanted
    check 'user: a replaced token is refused' refuses token locks leaked "$bearer" b/1
    check 'user: a right is taken away' refuses 'may not' locks billing "$bearer" a/1
    k delete syncuser billing --timeout 60s >/dev/null
    check 'user: with Retain it goes on' locks billing "$bearer" b/1
    apply_user billing b/ Delete
    becomes syncuser/billing AsWanted
    k delete syncuser billing shipping --timeout 60s >/dev/null
    check 'user: with Delete it goes' await 30 'it has' users_like "$namespace."
    check 'user: and so does its Secret' await 60 'it has' k get secret billing shipping --ignore-not-found --output name
    k delete secret leaked >/dev/null
}

scenario_tenants() {
    local object of='"clusterRef":{"name":"demo","namespace":"'$namespace'"}'
    local admit='{"allowedNamespaces":{"matchLabels":{"e2e":"tenant"}}}'
    kubectl create namespace "$tenant" >/dev/null
    kubectl label namespace "$tenant" e2e=tenant >/dev/null
    within "$tenant" apply_user web "$tenant." Delete
    within "$tenant" apply_user retained "$tenant." Retain
    within "$tenant" apply_user greedy '' Delete
    within "$tenant" apply SyncQueue "$tenant.q" "{$of,\"deletionPolicy\":\"DeleteIfEmpty\"}"
    within "$tenant" apply SyncCache "$tenant.c" "{$of,\"deletionPolicy\":\"Delete\"}"
    for object in syncuser/web "syncqueue/$tenant.q" "synccache/$tenant.c"; do
        check "tenants: $object is not admitted" within "$tenant" becomes "$object" NoCluster
    done
    patch_cluster demo "$admit"
    for object in syncuser/web syncuser/retained "syncqueue/$tenant.q" "synccache/$tenant.c"; do
        check "tenants: $object is admitted" within "$tenant" becomes "$object" AsWanted
    done
    check 'tenants: names of others are refused' within "$tenant" becomes syncuser/greedy InvalidSpec
    check 'tenants: its own lock is taken' within "$tenant" locks web "$bearer" "$tenant.a"
    within "$tenant" k delete syncuser retained >/dev/null
    patch_cluster demo '{"allowedNamespaces":null}'
    check 'tenants: one that is barred loses all its users' await 60 'it has' users_like "$tenant."
    patch_cluster demo "$admit"
    within "$tenant" becomes syncuser/web AsWanted
    cli demo queue publish "$tenant.q" --file /etc/os-release
    check 'tenants: a queue that is not empty holds up no namespace' kubectl delete namespace "$tenant" --timeout 120s
    check 'tenants: its cache went with it' cli_refuses 'there is no' cache ns describe "$tenant.c"
    patch_cluster demo '{"allowedNamespaces":null}'
}

# With nothing but a user's Secret, clients of Redis and SQS reach the Service from this machine.
scenario_protocols() {
    if ! has_kube; then
        skip 'protocols: Services of this cluster cannot be reached from here'
        return
    fi
    local url sqs address of='"clusterRef":{"name":"open"}'
    quietly command -v redis-cli || quietly apt-get install --yes redis-tools
    apply_single open '"protocols":{"sqs":true,"redis":true}'
    apply SyncUser app "{$of,"'"permissions":[{"service":"cache","verbs":["use"]},{"service":"queue","verbs":["use"]}]}'
    apply SyncCache redis-0 "{$of,"'"oneShard":true}'
    apply SyncQueue invoices "{$of}"
    apply SyncTopic sales "{$of,"'"deletionPolicy":"Delete","subscriptions":[{"queueName":"invoices"}]}'
    becomes syncuser/app AsWanted
    becomes synccache/redis-0 AsWanted
    becomes synctopic/sales AsWanted
    entry app ca.crt >"$logs/app-ca.crt"
    url=$(entry app REDIS_URL) sqs=$(entry app AWS_ENDPOINT_URL_SQS) address=$(k get service open --output 'jsonpath={.spec.clusterIP}')
    # This machine does not resolve the cluster's names.
    local redis=(redis-cli --cacert "$logs/app-ca.crt" --no-auth-warning -u "${url%@*}@$address:${url##*:}")
    check 'protocols: a Redis client writes' await 30 'it does' quietly "${redis[@]}" -e set greeting hello
    check 'protocols: it is the same key natively' test "$(cli open cache get redis-0 greeting)" = hello
    cli open topic publish sales --file /etc/os-release
    check 'protocols: an SQS client receives what the topic got' grep --quiet '"Body":"PRETTY_NAME' <(
        curl --silent --noproxy '*' --cacert "$logs/app-ca.crt" --resolve "${sqs#https://}:$address" "$sqs" \
            --aws-sigv4 "aws:amz:$(entry app AWS_REGION):sqs" --user "$(entry app AWS_ACCESS_KEY_ID):$(entry app AWS_SECRET_ACCESS_KEY)" \
            --header 'X-Amz-Target: AmazonSQS.ReceiveMessage' \
            --header 'Content-Type: application/x-amz-json-1.0' --data "{\"QueueUrl\":\"$sqs/000000000000/invoices\",\"WaitTimeSeconds\":10}")
    check 'protocols: the NetworkPolicy admits both ports' test "$(k get networkpolicy open --output json |
        jq '[.spec.ingress[].ports[]?.port | select(IN(6379, 9324, "redis", "sqs"))] | length')" = 2
    k delete synctopic/sales --timeout 60s >/dev/null
    check 'protocols: the topic goes with its SyncTopic' refuses 'there is no topic' cli open topic describe sales
    k delete synccluster/open syncuser/app synccache/redis-0 syncqueue/invoices --timeout 60s >/dev/null
}

# new_keys SECRET
new_keys() { openssl rand -hex 32 | k create secret generic "$1" --from-file keys=/dev/stdin >/dev/null; }
# as_account ACCOUNT AUDIENCE: takes a lock of the cluster sealed.
as_account() {
    client_pod "cli-$RANDOM" "$CLI_IMAGE" sealed:7400 reports "$bearer" lock run a -- lockstepctl whoami |
        jq --arg account "$1" --arg audience "$2" '.spec.serviceAccountName = $account
            | .spec.volumes[0].projected.sources += [{serviceAccountToken: {path: "token", audience: $audience}}]' | run_pod
}

scenario_accounts() {
    new_keys sealed-keys
    k create serviceaccount reports >/dev/null
    kubectl create clusterrolebinding lockstep-e2e --clusterrole system:auth-delegator --serviceaccount "$namespace:sealed" >/dev/null
    apply_single sealed '"auth":{"serviceAccountTokens":{"audience":"sealed"}},"encryption":{"secretName":"sealed-keys"}'
    apply SyncUser reports '{"clusterRef":{"name":"sealed"},"permissions":[{"service":"lock","verbs":["use"]}],
        "authentication":{"type":"serviceAccount","serviceAccount":{"name":"reports"}},"deletionPolicy":"Delete"}'
    becomes syncuser/reports AsWanted
    check 'accounts: a pod is known by its ServiceAccount' as_account reports sealed
    check 'accounts: a pod without rights is refused' refuses 'may not' as_account default sealed
    check 'accounts: so is another audience' refuses token as_account reports other
    check 'accounts: the node has its key' grep --extended-regexp 'sealed-0.*[0-9a-f]{8}' <(cli sealed encryption status)
    local kind
    for kind in SyncQueue SyncCache; do
        apply "$kind" sealed '{"clusterRef":{"name":"sealed"},"requireEncryption":true}'
        apply "$kind" exposed '{"clusterRef":{"name":"demo"},"requireEncryption":true}'
        check "accounts: a $kind gets the encryption that it requires" becomes "$kind/sealed" AsWanted
        check 'accounts: or is refused' becomes "$kind/exposed" ClusterRefuses
        k delete "$kind" sealed exposed >/dev/null
    done
    apply SyncBackup exposed '{"clusterRef":{"name":"sealed"},"store":{"volume":{"claimName":"none"}}}'
    check 'accounts: an encrypted cluster gets no plain backup' becomes syncbackup/exposed InvalidSpec
    k delete synccluster/sealed syncuser/reports syncbackup/exposed secret/sealed-keys serviceaccount/reports --timeout 60s >/dev/null
    kubectl delete clusterrolebinding lockstep-e2e >/dev/null
}
