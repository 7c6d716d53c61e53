# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A tenant with a token of its own on all four ports, its rotation, and the Go client.

scenario_tokens() {
    if ! has_kube || ! quietly command -v go; then
        skip 'tokens: it needs Go, and Services that can be reached from here'
        return
    fi
    local address host=vault.$namespace.svc of='"clusterRef":{"name":"vault","namespace":"'$namespace'"}'
    quietly command -v redis-cli || quietly apt-get install --yes redis-tools
    kubectl create namespace "$tenant" >/dev/null
    kubectl label namespace "$tenant" e2e=tenant >/dev/null
    apply_single vault '"protocols":{"sqs":true,"redis":true},"allowedNamespaces":{"matchLabels":{"e2e":"tenant"}}'
    load_go_probe
    becomes synccluster/vault AsWanted
    address=$(k get service vault --output 'jsonpath={.spec.clusterIP}')
    within "$tenant" use_given_token
    # Nothing tells the operator of this. The Go client runs while it finds out.
    within "$tenant" save_token "$(openssl rand -base64 32)"
    use_generated_token
    within "$tenant" follow_given_token
    kubectl delete namespace "$tenant" --timeout 120s >/dev/null
    k delete synccluster/vault syncuser/go secret/go-before --timeout 60s >/dev/null
}

use_given_token() {
    local token='p@ss/w0rd:#1.with+"symbols"%20'
    apply SyncUser web "{$of,"'"token":{"secretKeyRef":{"name":"store","key":"password"}},"permissions":[
        {"service":"cache","prefix":"'"$tenant"'.","verbs":["use"]},{"service":"queue","prefix":"'"$tenant"'.","verbs":["use"]}]}'
    apply SyncCache "$tenant.redis-0" "{$of}"
    apply SyncQueue "$tenant.orders" "{$of}"
    check 'tokens: a user waits for its Secret' becomes syncuser/web NoSecret
    save_token "$token"
    becomes syncuser/web AsWanted
    becomes "synccache/$tenant.redis-0" AsWanted
    becomes "syncqueue/$tenant.orders" AsWanted
    check 'tokens: the given token is used as it is' test "$(entry web token)" = "$token"
    entry web ca.crt >"$logs/vault-ca.crt"
    copy_secret web before
    await 30 'the Service answers' quietly redis_as web ping
    check "tokens: a tenant's Redis database takes large values" redis_as web setrange large 2000000 x
}

follow_given_token() {
    local all='gRPC HTTP Redis SQS '
    check 'tokens: a new value arrives by itself' await 90 'it has' same_token web before
    check 'tokens: the new token works' test "$(open_ports web)" = "$all"
    check 'tokens: so does the old one' test "$(open_ports before)" = "$all"
    check "tokens: the key is in the tenant's own cache" \
        test "$(client "$host:7400" web "$bearer" cache get "$tenant.redis-0" k)" = v
    k patch syncuser web --type merge --patch '{"spec":{"token":{"gracePeriod":"1s"}}}' >/dev/null
    check 'tokens: the old one ends with its grace period' await 90 'it has' open_ports before
    check 'tokens: the new one stays' redis_as web ping
}

use_generated_token() {
    local rights='"permissions":[{"service":"lock","prefix":"orders/","verbs":["use"]}]'
    apply SyncUser go "{$of,$rights}"
    becomes syncuser/go AsWanted
    copy_secret go go-before
    apply SyncUser go "{$of,$rights,"'"token":{"rotation":1}}'
    check 'tokens: a rotation generates a new token' await 60 'it has' same_token go go-before
    check 'tokens: Go locks through the Service, with the old token' run_go_probe go-before '[]'
    patch_cluster vault '{"service":{"type":"NodePort"}}'
    await 90 'the Secret names the pod' names_no_pod
    check 'tokens: and with the new one, beside a published Service' run_go_probe go '[{"secretRef":{"name":"go"}}]'
    patch_cluster vault '{"service":{"type":"ClusterIP"}}'
    await 60 'the gateway is back' quietly curl_vault 7402 /readyz
}

# save_token TEXT: as a file from Windows.
save_token() {
    printf '\xef\xbb\xbf%s\r\n' "$1" | k create secret generic store --from-file password=/dev/stdin --dry-run=client --output json |
        k apply -f - >/dev/null
}
same_token() { [[ $(entry "$1" token) != "$(entry "$2" token)" ]] || echo 'the same token'; }
names_no_pod() { [[ $(entry go LOCKSTEP_HTTP_ENDPOINTS) == vault-0.* ]] || echo 'the Service'; }

# This machine does not resolve the cluster's names.
redis_as() { # SECRET COMMAND...
    local url
    url=$(entry "$1" REDIS_URL)
    redis-cli --cacert "$logs/vault-ca.crt" --no-auth-warning -e -u "${url%@*}@$address:${url##*:}" "${@:2}"
}
curl_vault() { # PORT PATH OPTION...
    curl --silent --fail --max-time 10 --noproxy '*' --cacert "$logs/vault-ca.crt" --resolve "$host:$1:$address" "https://$host:$1$2" "${@:3}"
}
# open_ports SECRET: those that serve its token.
open_ports() {
    ! quietly client "$host:7400" "$1" "$bearer" whoami || printf 'gRPC '
    ! quietly curl_vault 7402 /lockstep.auth.v1.AuthService/WhoAmI --header "Authorization: Bearer $(entry "$1" token)" \
        --header 'Content-Type: application/json' --data '{}' || printf 'HTTP '
    ! quietly redis_as "$1" set k v || printf 'Redis '
    ! quietly curl_vault 9324 / --aws-sigv4 aws:amz:us-east-1:sqs \
        --user "$(entry "$1" AWS_ACCESS_KEY_ID):$(entry "$1" AWS_SECRET_ACCESS_KEY)" \
        --header 'X-Amz-Target: AmazonSQS.SendMessage' --data '{"QueueUrl":"orders","MessageBody":"x"}' || printf 'SQS '
}

load_go_probe() {
    local program=$root/$logs/go-probe
    (cd clients/go && go build -o "$program" ../../e2e/kube/lock_probe.go)
    e2e/kube/image "$program" docker.io/library/lockstep-go-probe:dev "$program.tar"
    kube load "$program.tar" >/dev/null
    rm "$program" "$program.tar"
}
# run_go_probe SECRET JSON-OF-ENV-FROM
run_go_probe() {
    client_pod "go-$RANDOM" lockstep-go-probe:dev "$(entry "$1" endpoint)" "$1" "$bearer" |
        jq --argjson from "$2" '.spec.containers[0].envFrom = $from' | run_pod
}
