# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A running cluster gets its owner's certificate and plain text on the client ports, loses both, and is created again.

scenario_client_ports() {
    if ! has_kube || [[ ! -x $PLUGIN ]]; then
        skip 'client_ports: it takes PLUGIN, and a machine that reaches Services'
        return
    fi
    local plain='{"LOCKSTEP_TOKEN_FILE":"token"}' spec
    quietly command -v redis-cli || quietly apt-get install --yes redis-tools
    apply_single edge '"protocols":{"sqs":true,"redis":true}'
    apply SyncUser edge-app '{"clusterRef":{"name":"edge"},"permissions":[{"service":"lock","verbs":["use"]},
        {"service":"cache","verbs":["use"]},{"service":"queue","verbs":["use"]}]}'
    becomes syncuser/edge-app AsWanted
    copy_secret edge-app edge-first
    edge_certificate

    patch_cluster edge '{"tls":{"clientPorts":{"encryptedByMesh":true}}}'
    await "$change_limit" 'the user gets plain text' edge_url_is "http://edge.$namespace.svc:9324"
    becomes synccluster/edge AsWanted
    check 'mesh: Redis and SQS clients need no TLS' await 60 'they are served' edge_serves
    check 'mesh: nor does lockstepctl' locks edge-app "$plain" a
    check 'mesh: but it needs a token' refuses 'who you are' locks edge-app '{}' a

    patch_cluster edge '{"tls":null,"storage":{"reclaimPolicy":"Retain"}}'
    becomes synccluster/edge AsWanted
    check 'off: plain text is refused' refuses 'speaks TLS' locks edge-app "$plain" a
    check 'off: the Secret is as at first' await 60 'it is' edge_secret_changes

    spec=$(field edge '.spec | .storage.reclaimPolicy = "Delete"')
    k delete synccluster edge --timeout 60s >/dev/null
    await 90 'what it owned is gone' k get pod/edge-0 service/edge{,-peers} serviceaccount/edge secret/edge-{nodes,admin,client,operator}-tls \
        --ignore-not-found --output name
    apply_cluster edge "$spec"
    becomes synccluster/edge AsWanted
    check 'CA: the first Secret opens the cluster that was created again' locks edge-first "$bearer" a
    k delete synccluster/edge syncuser/edge-app secret/edge-{first,own} --timeout 60s >/dev/null
    check 'CA: it goes when the volumes do' await 60 'it has' k get secret edge-ca --ignore-not-found --output name
}

edge_certificate() {
    # It also covers the names that the operator and its Jobs call.
    local before names="subjectAltName=DNS:locks.example.test,DNS:edge.$namespace,DNS:edge.$namespace.svc"
    before=$(belongings edge)
    new_root
    issue edge-own "$names"
    patch_cluster edge '{"tls":{"clientPorts":{"secretName":"edge-own","host":"locks.example.test"}}}'
    await 60 'the user gets the host' edge_url_is https://locks.example.test:9324
    check "certificate: Redis and SQS clients need only the owner's CA" await 120 'they are served' edge_serves

    k delete secret edge-own >/dev/null
    patch_cluster edge '{"tls":{"clientPorts":{"host":null}}}'
    check 'certificate: a missing Secret is named' await 60 'it is' unlike edge Degraded 'True ClientPortsCertificate *edge-own*'
    check 'certificate: and the last one stays' edge_serves
    new_root
    issue edge-own "$names"
    # This only saves the minute until the operator looks by itself.
    k annotate synccluster edge renewed=once >/dev/null
    await 120 'the user gets the Service' edge_url_is "https://edge.$namespace.svc:9324"
    check 'certificate: a new one is served' await 120 'it is' edge_serves
    check "certificate: lockstepctl follows the placement with the user's Secret" locks edge-app "$bearer" a
    check 'certificate: the plugin works' quietly "$PLUGIN" --namespace "$namespace" --cluster edge status
    k create --filename - >/dev/null <<<'{"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{"name":"edge-backups"},
        "spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}}'
    apply SyncBackup edge '{"clusterRef":{"name":"edge"},"store":{"volume":{"claimName":"edge-backups"}}}'
    check 'certificate: a backup works' becomes syncbackup/edge Completed
    k delete syncbackup/edge pvc/edge-backups --wait=false >/dev/null
    check 'certificate: nothing has restarted' unchanged edge "$before"
}

edge_url_is() { diff <(printf %s "$1") <(entry edge-app AWS_ENDPOINT_URL_SQS); }
edge_secret_changes() { diff <(k get secret edge-first --output 'jsonpath={.data}') <(k get secret edge-app --output 'jsonpath={.data}'); }
# Calls both ports by the user's URLs, and trusts only the owner's CA. This machine does not resolve the cluster's names.
edge_serves() {
    local url sqs address
    url=$(entry edge-app REDIS_URL) sqs=$(entry edge-app AWS_ENDPOINT_URL_SQS)
    address=$(k get service edge --output 'jsonpath={.spec.clusterIP}')
    [[ $(timeout 20 redis-cli --cacert "$logs/ca.crt" --no-auth-warning -u "${url%@*}@$address:${url##*:}" set k v) == OK ]] &&
        [[ $(curl --silent --max-time 20 --noproxy '*' --cacert "$logs/ca.crt" --resolve "${sqs#*://}:$address" "$sqs" \
            --aws-sigv4 aws:amz:us-east-1:sqs --user "$(entry edge-app AWS_ACCESS_KEY_ID):$(entry edge-app AWS_SECRET_ACCESS_KEY)" \
            --header 'X-Amz-Target: AmazonSQS.CreateQueue' \
            --header 'Content-Type: application/x-amz-json-1.0' --data '{"QueueName":"jobs"}') == *"$sqs/"* ]]
}
