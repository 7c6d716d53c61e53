# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Day two: reports, volumes that grow, addresses of single nodes, protection, and the documented manifests.

scenario_report() {
    if [[ ! -x $PLUGIN ]]; then
        skip 'report: PLUGIN names no program'
        return
    fi
    local archive=$logs/report.tar.gz
    apply_single told '"podTemplate":{"spec":{"containers":[{"name":"lockstep","env":[{"name":"PASSWORD","value":"planted"}]}]}}'
    becomes synccluster/told AsWanted
    rm -f "$archive"
    "$PLUGIN" --namespace "$namespace" --cluster told report "$archive"
    tar --extract --to-stdout --file "$archive" >"$logs/report"
    check 'report: it has the log' tar --list --file "$archive" lockstep-report/told-0.log
    check 'report: it has the cluster version' grep --quiet 'cluster version [0-9]' "$logs/report"
    check 'report: it has the pod' grep --quiet PASSWORD "$logs/report"
    check 'report: it has no secret' test -z "$(grep -e planted -e 'PRIVATE KEY' -e "$(entry told-admin-tls token)" "$logs/report")"
    k delete synccluster told --timeout 60s >/dev/null
}

scenario_autogrow() {
    if ! has_kube; then
        skip 'autogrow: volumes of this cluster cannot be filled from here'
        return
    fi
    local start machine volume
    apply_single growing
    patch_cluster growing '{"storage":{"autogrow":{"limit":"4Gi"}}}'
    becomes synccluster/growing AsWanted
    own_file_system growing 1024m
    start_load growing --sessions-survive
    start=$(now)
    # Less than a fifth is left, but more than the tenth at which the node refuses writes.
    on_machine "$machine" "fallocate -l \$((\$(df -m --output=avail '$volume' 2>/dev/null | tail -n 1) - 195))M '$volume/filler'"
    check 'autogrow: the volume grows' await 180 'it does' volume_unlike growing 2Gi
    figure autogrow "$(since "$start")" s
    on_machine "$machine" "mount -o remount,size=2048m '$volume'"
    check 'autogrow: the cluster is as wanted' becomes synccluster/growing AsWanted
    check 'autogrow: no violations' end_load
    check 'autogrow: no write was refused' test "$(k logs growing-0 | grep --count 'disk low')" = 0
    check 'autogrow: locks are granted' test "$(token growing)" -gt 0
    k delete synccluster growing --timeout 60s >/dev/null
}

# The names of the Services stand in for a public domain.
scenario_node_addresses() {
    apply_cluster public "{\"replicationFactor\":1,\"nodes\":2,\"shards\":1,\"rollout\":{\"delay\":\"20s\"},$small}"
    becomes synccluster/public AsWanted
    patch_cluster public '{"service":{"nodeDomain":"'"$namespace"'.svc"},"inheritedLabels":{"team":"e2e"}}'
    check 'addresses: the roll pauses between pods' becomes synccluster/public RolloutDelay
    becomes synccluster/public AsWanted
    check 'addresses: a node is reached at its own, and advertises it' \
        grep "public-1.$namespace.svc:7400" <(client "public-1.$namespace.svc:7400" public-admin-tls "$shown" --output json status)
    check 'addresses: labels are inherited' test "$(k get pods,pvc,services --selector team=e2e --output name | wc --lines)" = 8
    patch_cluster public '{"service":{"nodeDomain":null}}'
    check 'addresses: their Services go' await 60 'they have' k get services --selector lockstep.dev/node-service --output name
    k delete synccluster public --timeout 60s >/dev/null
}

scenario_protection() {
    if ! at_least 30; then
        skip 'protection: this Kubernetes has no ValidatingAdmissionPolicy'
        return
    fi
    local here=$tenant
    kubectl create namespace "$here" >/dev/null
    apply_single guarded '"state":"Paused","deletionProtection":true'
    check 'protection: the deletion is refused' refuses deletionProtection k delete synccluster guarded
    check 'protection: it holds up no namespace' kubectl delete namespace "$here" --timeout 120s
}

scenario_manifests() {
    local file
    for file in examples/kubernetes/*.yaml; do
        check "manifests: $file" accepted < <(sed '/^  namespace:/d' "$file")
    done
    for file in docs/*/kubernetes*.md; do
        grep --quiet '^```yaml check$' "$file" || continue
        check "manifests: $file" accepted < <(awk '/^```/ { inside = $0 == "```yaml check"; print "---"; next } inside' "$file")
    done
    if ! at_least 25; then
        skip 'manifests: this Kubernetes checks neither CEL rules nor Pod Security'
        return
    fi
    check 'manifests: a store is needed' refuses 'either s3, azure, gcs or volume' apply SyncBackup fixed '{"clusterRef":{"name":"none"},"store":{}}'
    apply SyncBackup fixed '{"clusterRef":{"name":"none"},"store":{"s3":{"bucket":"a"}}}'
    check 'manifests: and fixed' refuses 'store is fixed' apply SyncBackup fixed '{"clusterRef":{"name":"none"},"store":{"s3":{"bucket":"b"}}}'
    k delete syncbackup fixed >/dev/null
}
accepted() { kubectl --namespace "$operator_namespace" create --dry-run=server --filename - >/dev/null; }
