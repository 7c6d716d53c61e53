# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Where keys and certificates come from, and how a running cluster gets others.

scenario_keys() {
    local before replicas deployment=(--namespace "$operator_namespace" "deployment/$release")
    check 'keys: the Secret of the nodes has no private key' test "$(private_keys demo-nodes-tls)" = 0
    await 60 'demo-1 has a certificate for its newest key' uncertified demo demo-1
    before=$(offered_key demo-1)
    replicas=$(kubectl get "${deployment[@]}" --output 'jsonpath={.spec.replicas}')
    quietly kubectl scale "${deployment[@]}" --replicas 0
    await 120 'no operator runs' operators --output name
    quietly k delete pod demo-1
    check 'keys: a pod restarts without the operator' await 120 'it is ready' pod_unready demo-1
    check 'keys: it offers a new key' test "$(offered_key demo-1)" != "$before"
    quietly kubectl scale "${deployment[@]}" --replicas "$replicas"
    check 'keys: the operator certifies that key' await 120 'it has' uncertified demo demo-1
    check 'keys: the node uses it' await 120 'it does' not_reloaded demo-1
    await "$change_limit" 'demo is as wanted' unsettled demo 3
}
private_keys() { k get secret "$1" --output json | jq '[.data[] | @base64d | select(contains("PRIVATE KEY"))] | length'; }
offered_key() { k get pod "$1" --output 'jsonpath={.status.initContainerStatuses[0].state.terminated.message}'; }
# uncertified CLUSTER POD
uncertified() { diff <(offered_key "$2") <(entry "$1-nodes-tls" "$2.crt" | openssl x509 -noout -pubkey); }
not_reloaded() { [[ $(k logs "$1") == *'new certificates are in use'* ]] || echo "$1"; }

# Takes 10 to 20 minutes: twice the operator waits for its Secrets to spread.
scenario_authority() {
    local before start
    apply_cluster rotated "{\"shards\":2,$small}"
    await "$create_limit" 'rotated is as wanted' unsettled rotated 3
    before=$(belongings rotated | grep Pod) start=$(now)
    entry rotated-ca tls.crt >"$logs/old-authority"
    start_load_in load-rotated rotated --sessions-survive --seconds 1800 --clients 1
    quietly k delete secret rotated-ca
    quietly k annotate synccluster rotated touched=yes
    await 1500 'the old CA is forgotten' still_trusted
    await 180 'every node has taken all three steps' steps_behind
    figure new_authority "$(since "$start")" s
    check 'authority: no violations' end_load_in load-rotated
    check 'authority: no pod was made anew' test "$(belongings rotated | grep Pod)" = "$before"
    check 'authority: a new client is served' quietly cli rotated lock ls
    k delete synccluster rotated --timeout 60s >/dev/null
}
still_trusted() { [[ $(entry rotated-nodes-tls ca.crt) != *"$(<"$logs/old-authority")"* ]] || echo 'not yet'; }
steps_behind() {
    local pod
    for pod in rotated-{0..2}; do
        (($(k logs "$pod" | grep --count 'new certificates are in use') >= 3)) || echo "$pod"
    done
}

# Where there is no cert-manager, OpenSSL answers the Certificate in its place.
scenario_issuer() {
    new_root
    kubectl get crd certificates.cert-manager.io &>/dev/null || define_certificates
    echo "admin.$(openssl rand -hex 32)" | quietly k create secret generic mine --from-file token=/dev/stdin --from-file "$logs/ca.crt"
    apply_single issued '"tls":{"issuerRef":{"name":"corporate"}},"auth":{"adminSecretName":"mine"},"protocols":{"sqs":true,"redis":true}'
    check 'issuer: it is waited for' await 90 'that is said' unlike issued Degraded 'True NoCertificates *cert-manager*'
    if quietly kubectl get crd issuers.cert-manager.io; then
        quietly k create secret tls corporate --cert "$logs/ca.crt" --key "$logs/ca.key"
        k apply -f - <<<'{"apiVersion":"cert-manager.io/v1","kind":"Issuer","metadata":{"name":"corporate"},"spec":{"ca":{"secretName":"corporate"}}}'
    else
        local secret is_authority
        read -r secret is_authority < <(k get certificate issued-issued-ca --output 'jsonpath={.spec.secretName} {.spec.isCA}{"\n"}')
        issue "$secret" "basicConstraints=critical,CA:$is_authority"
    fi
    await "$create_limit" 'issued is as wanted' unsettled issued 1
    check 'issuer: its root and the given token are enough' client issued:7400 mine "$bearer" whoami
    connect_with_openssl
    issue impostor "subjectAltName=$(uri issued client/admin)"
    check 'issuer: what else it issues is refused' refuses error client issued:7400 impostor "$shown" whoami
    check 'issuer: because the node does not trust the root' grep --quiet UnknownIssuer <(k logs issued-0)
    k delete synccluster/issued secret/{mine,impostor,issued-issued-ca} --timeout 60s >/dev/null
}
# With nothing but a user's Secret.
connect_with_openssl() {
    if ! has_kube; then
        skip 'issuer: its Service cannot be reached from here'
        return
    fi
    local address host port
    quietly command -v redis-cli || quietly apt-get install --yes redis-tools
    apply SyncUser issued-app '{"clusterRef":{"name":"issued"},"deletionPolicy":"Delete","permissions":[{"service":"cache","verbs":["use"]}]}'
    becomes syncuser/issued-app AsWanted
    address=$(k get service issued --output 'jsonpath={.spec.clusterIP}') host=$(entry issued-app host)
    entry issued-app ca.crt >"$logs/vault-ca.crt"
    check 'issuer: redis-cli is served' await 30 'it is' quietly redis_as issued-app ping
    for port in 7400 7402 6379 9324; do
        check "issuer: OpenSSL verifies port $port" quietly timeout 20 openssl s_client -connect "$address:$port" \
            -CAfile "$logs/vault-ca.crt" -verify_hostname "$host" -verify_return_error </dev/null
    done
    k delete syncuser issued-app --timeout 60s >/dev/null
}
define_certificates() {
    kubectl apply -f - <<'CRD' >/dev/null
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: certificates.cert-manager.io, labels: {lockstep-e2e: defined}}
spec:
  group: cert-manager.io
  scope: Namespaced
  names: {kind: Certificate, plural: certificates}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
CRD
    kubectl wait --for condition=Established crd/certificates.cert-manager.io --timeout 30s >/dev/null
}

scenario_given() {
    local name hosts
    new_root
    for name in operator admin client; do
        issue "my-$name" "subjectAltName=$(uri given "client/$name")"
    done
    apply_single given '"tls":{"secretPrefix":"my-"}'
    check 'given: a missing Secret is named' await 60 'it is' unlike given Degraded 'True NoCertificates *my-given-0*'
    hosts=$(printf ',DNS:%s' given "given.$namespace"{,.svc,.svc.cluster.local} "given-0.given-peers.$namespace.svc")
    issue my-given-0 "subjectAltName=$(uri given node/given-0)$hosts"
    await "$create_limit" 'given is as wanted' unsettled given 1
    check 'given: the certificates work' client given:7400 my-client "$shown" whoami
    check 'given: the operator makes no authority' refuses NotFound k get secret given-ca
    k delete synccluster/given secret/my-{operator,admin,client,given-0} --timeout 60s >/dev/null
}
# uri CLUSTER ROLE/NAME
uri() { echo "URI:spiffe://lockstep.internal/lockstep/$namespace.$1/$2"; }
new_key() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@" 2>/dev/null; }
new_root() { new_key -x509 -subj /CN=root -keyout "$logs/ca.key" -out "$logs/ca.crt"; }
# issue SECRET EXTENSION: a certificate of that root.
issue() {
    new_key -subj "/CN=$1" -keyout "$logs/tls.key" |
        quietly openssl x509 -req -CA "$logs/ca.crt" -CAkey "$logs/ca.key" -CAcreateserial -extfile <(echo "$2") -out "$logs/tls.crt"
    quietly k create secret generic "$1" --from-file="$logs"/{tls.crt,tls.key,ca.crt}
}

scenario_to_tls() {
    local how=(--sessions-survive --seconds 1800 --clients "${LOAD_CLIENTS:-16}")
    apply_cluster moving "{\"tls\":{\"mode\":\"Disabled\"},$small}"
    await "$create_limit" 'moving is as wanted' unsettled moving 3
    check 'to_tls: an event warns' test -n "$(k get events --field-selector reason=NotSecure,involvedObject.name=moving --output name)"
    client_pod load-plain "$LOAD_IMAGE" moving:7400 none '{}' load --endpoints moving:7400 "${how[@]}" |
        jq 'del(.spec.volumes, .spec.containers[0].volumeMounts)' | quietly k create --filename -
    await 60 'load-plain is served' load_begins load-plain
    move_to Optional
    check 'to_tls: clients without TLS notice nothing' end_load_in load-plain
    # Only now: a load judges as if nobody else used its names.
    start_load_in load-tls moving "${how[@]}"
    move_to Required
    check 'to_tls: nor do those with it' end_load_in load-tls
    check 'to_tls: plain text is refused now' refuses 'speaks TLS' client moving:7400 moving-client-tls '{}' lock ls
    check 'to_tls: rights count' refuses 'may not' client moving:7400 moving-client-tls "$shown" queue create forbidden
    k delete synccluster moving --timeout 60s >/dev/null
}
move_to() {
    local start
    start=$(now)
    patch_cluster moving "{\"tls\":{\"mode\":\"$1\"}}"
    await $((2 * change_limit)) "TLS is $1" unlike moving Ready 'True *'
    figure "tls_to_${1,,}" "$(since "$start")" s
}
