# shellcheck shell=bash disable=SC2034,SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# From a Kubernetes without Lockstep to the example's output, with the manual's commands and the files as they stand.

scenario_example() {
    can_follow_pages || return 0
    if ! at_least 30; then
        skip 'example: install.yaml needs Kubernetes 1.30'
        return
    fi
    if ! pods_reach_host; then
        skip 'example: HOST_ADDRESS names no address for its forwarded ports'
        return
    fi
    local here=default desk=$root/$logs/pages start
    prepare_desk
    start=$(now)
    follow Install
    figure install_to_output "$(since "$start")" s
    check 'example: it prints what the manual shows' diff <(documented_output | sort) \
        <(k logs job/shop --all-containers | grep --line-regexp --fixed-strings --file <(documented_output) | sort)
    check 'example: applying both files again changes nothing' \
        kubectl diff --filename charts/install.yaml --filename examples/kubernetes/application.yaml
    check 'example: its user goes with its object by default' test "$(k get syncuser shop --output 'jsonpath={.spec.deletionPolicy}')" = Delete
    example_ports
    follow 'Remove it'
    check 'example: nothing is left' await 90 'all is gone' k get pods,pvc,secrets --output name
}
documented_output() { awk '/^```/ { inside = /text/ && !blocks++; next } inside' docs/start/kubernetes.md; }

# With nothing but the application's Secret. This machine does not resolve the cluster's names.
example_ports() {
    local url sqs address ca=$logs/shop-ca.crt
    quietly command -v redis-cli || quietly apt-get install --yes redis-tools
    entry shop ca.crt >"$ca"
    url=$(entry shop REDIS_URL) sqs=$(entry shop AWS_ENDPOINT_URL_SQS) address=$(k get service demo --output 'jsonpath={.spec.clusterIP}')
    # Nor does it reach the Services of kind.
    if ! has_kube; then
        address=$(host_address)
        start_server "${sqs##*:}" kubectl --namespace default port-forward --address "$address" service/demo "${url##*:}" "${sqs##*:}"
    fi
    check 'example: a Redis client counts on' \
        test "$(redis-cli --cacert "$ca" --no-auth-warning -u "${url%@*}@$address:${url##*:}" incr shipped)" = 2
    check 'example: an SQS client sends to its queue' grep --quiet '"MessageId"' <(
        curl --silent --noproxy '*' --cacert "$ca" --resolve "${sqs#https://}:$address" "$sqs" \
            --aws-sigv4 "aws:amz:$(entry shop AWS_REGION):sqs" --user "$(entry shop AWS_ACCESS_KEY_ID):$(entry shop AWS_SECRET_ACCESS_KEY)" \
            --header 'X-Amz-Target: AmazonSQS.SendMessage' \
            --header 'Content-Type: application/x-amz-json-1.0' --data "{\"QueueUrl\":\"$sqs/000000000000/orders\",\"MessageBody\":\"43\"}")
}

# Helm takes over from install.yaml, and a cluster does not notice.
scenario_takeover() {
    can_follow_pages || return 0
    if ! at_least 30 || [[ $(helm version --short) == v3.* ]]; then
        skip 'takeover: it needs Kubernetes 1.30 and Helm 4'
        return
    fi
    local here=default desk=$root/$logs/pages before
    prepare_desk
    kubectl apply --filename charts/install.yaml >/dev/null
    kubectl wait --for condition=Established crd/syncclusters.lockstep.dev >/dev/null
    apply_single kept
    becomes synccluster/kept AsWanted
    before=$(belongings kept)
    follow 'Move from install.yaml to Helm'
    check 'takeover: a value can be changed' quietly helm upgrade lockstep charts/lockstep -n lockstep --set log.filter=debug --wait
    check 'takeover: the operator has it' grep --quiet 'LOCKSTEP_OPERATOR_LOG=debug' <(kubectl -n lockstep set env deployment/lockstep --list)
    check 'takeover: the definitions can be upgraded' quietly helm upgrade lockstep-crds charts/lockstep-crds -n lockstep
    # A new generation that concerns no node.
    patch_cluster kept '{"jobs":{"nodeSelector":{"kubernetes.io/os":"linux"}}}'
    check 'takeover: the new operator keeps the cluster' becomes synccluster/kept AsWanted
    check 'takeover: nothing was made anew' unchanged kept "$before"
    clean_up_pages
}

# A cluster with the operator's name, in its namespace. With two replicas, the chart has a budget of that name too.
scenario_operator_name() {
    local here=$operator_namespace watched=()
    [[ -z $own_operator ]] || watched=(--set "watchNamespaces={$here}")
    upgrade --set replicas=2 "${watched[@]}"
    apply_single "$release"
    check "operator's name: the cluster is ready" await "$create_limit" 'it is' unlike "$release" Ready 'True *'
    check "operator's name: the node has its own ServiceAccount" \
        test "$(k get pod "$release-0" --output 'jsonpath={.spec.serviceAccountName}')" = "$release-nodes"
    k delete synccluster "$release" --cascade=foreground --timeout 90s >/dev/null
    check "operator's name: the chart's objects outlast the cluster" quietly k get {serviceaccount,networkpolicy,poddisruptionbudget}/"$release"
    upgrade --set replicas=1
    await 60 'one operator is ready' operators_missing 1
}
