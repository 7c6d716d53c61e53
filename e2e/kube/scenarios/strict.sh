# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# A namespace with restricted Pod Security, a quota, a limit range, and a webhook that rewrites images and demands a label.

# No requests: the default ones fit neither this limit nor the range.
readonly strict_spec='"replicationFactor":1,"nodes":1,"shards":1,"inheritedLabels":{"team":"e2e"},
    "storage":{"size":"1Gi","reclaimPolicy":"Delete"},"resources":{"limits":{"memory":"400Mi"}}'

scenario_strict() {
    if ! has_kube || [[ ! -x $PLUGIN ]] || ! at_least 25; then
        skip 'strict: it needs Pod Security admission, the plugin, and a webhook on this machine'
        return
    fi
    # New pull secrets would roll it into these policies.
    k delete synccluster demo --ignore-not-found --cascade=foreground --timeout 120s >/dev/null
    set_pull_secrets '[{"name":"mirror"},{"name":"spare"}]'
    restrict_namespace
    apply_cluster strict "{$strict_spec}"
    apply SyncUser strict-app '{"clusterRef":{"name":"strict"},"secretName":"strict-app"}'
    await "$create_limit" 'strict is ready' unlike strict Ready 'True *'
    check 'strict: the template is rewritten' strict_has statefulset/strict '.spec.template.spec.containers[0].image' "docker.io/library/$NODE_IMAGE"
    check "strict: nodes have the chart's pull secrets" strict_has pod/strict-0 '.spec.imagePullSecrets[*].name' 'mirror spare'
    strict_ctl strict cache ns create saved
    strict_ctl strict cache put saved key remembered

    patch_cluster strict '{"log":{"filter":"warn"}}'
    await "$create_limit" 'strict is rolled' unlike strict Ready 'True *'
    check 'strict: the roll arrives' strict_has pod/strict-0 '.spec.containers[0].env[?(@.name=="LOCKSTEP_LOG")].value' warn
    check 'strict: the image check is gone' test -z "$(k get pod strict-image-check --ignore-not-found --output name)"

    strict_backup
    strict_failures
    k delete syncuser/strict-app synccluster/strict{,-copy} --timeout 60s >/dev/null
    kubectl delete mutatingwebhookconfiguration "$namespace" >/dev/null
    k delete jobs --selector team=e2e >/dev/null
    k delete quota/strict limitrange/strict pvc/strict-backups --wait=false >/dev/null
    kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce- >/dev/null
    set_pull_secrets '[]'
}

strict_backup() {
    local backup='{"clusterRef":{"name":"strict"},"deletionPolicy":"Delete","store":{"volume":{"claimName":"strict-backups"}}}'
    patch_cluster strict '{"jobs":{"resources":{"limits":{"memory":"1Gi"}}}}'
    apply SyncBackup strict "$backup"
    check 'strict: a forbidden Job is named' await 90 'the backup says so' strict_backup_lacks 'FailedCreate*maximum memory'
    patch_cluster strict '{"jobs":null}'
    k delete jobs --selector team=e2e >/dev/null
    becomes syncbackup/strict Completed
    check "strict: Jobs have the chart's pull secrets" \
        strict_has "$(k get jobs --selector team=e2e --output name)" '.spec.template.spec.imagePullSecrets[*].name' 'mirror spare'
    apply_cluster strict-copy "{$strict_spec,\"bootstrap\":{\"recovery\":{\"backupRef\":{\"name\":\"strict\"}}}}"
    becomes synccluster/strict-copy AsWanted
    check 'strict: the value is restored' test "$(strict_ctl strict-copy cache get saved key)" = remembered
    check 'strict: the backup is deleted' k delete syncbackup strict --timeout 120s
}

# One cluster crashes while the other, which nothing else wakes, loses Secrets.
strict_failures() {
    local start
    becomes syncuser/strict-app AsWanted
    patch_cluster strict-copy '{"podTemplate":{"spec":{"containers":[{"name":"lockstep","env":[{"name":"LOCKSTEP_CACHE_CAPACITY_MIB","value":"plenty"}]}]}}}'
    k delete secret strict-app strict-admin-tls >/dev/null
    start=$(now)
    await 120 'the Secrets are back' quietly k get secret strict-app strict-admin-tls
    check 'strict: deleted Secrets come back' judge secrets_back "$(since "$start")" s 60
    check 'strict: and work' test "$(strict_ctl strict cache get saved key)" = remembered
    patch_cluster strict '{"state":"Paused"}'
    becomes synccluster/strict Paused
    k delete secret strict-admin-tls >/dev/null
    check 'strict: the plugin explains a missing Secret' refuses 'unless the cluster is paused' strict_ctl strict status
    patch_cluster strict '{"state":"Running"}'

    check 'strict: a crash loop is named' await 120 'it is' unlike strict-copy Degraded 'True PodStuck *exit code*plenty*'
    condition strict-copy Degraded
    patch_cluster strict-copy '{"podTemplate":null,"state":"Stopped"}'
    becomes synccluster/strict-copy Stopped
    check 'strict: the recovery pod runs' strict_ctl strict-copy recover strict-copy-0 --yes
}

strict_ctl() { "$PLUGIN" --namespace "$namespace" --cluster "$@"; }
# strict_has OBJECT JSONPATH VALUE
strict_has() { diff <(echo "$3") <(k get "$1" --output "jsonpath={$2}{'\n'}"); }
strict_backup_lacks() { # PATTERN
    local said
    said=$(other_reason syncbackup/strict '')
    [[ $said == JobBlocked:*$1* ]] || echo "${said:-nothing}"
}
set_pull_secrets() {
    helm upgrade "$release" charts/lockstep -n "$operator_namespace" --reuse-values --set-json "imagePullSecrets=$1" --wait --timeout 120s >/dev/null
    await 60 'the old operator is gone' operators --output 'jsonpath={.items[*].metadata.deletionTimestamp}'
}

restrict_namespace() {
    local port=19443
    quietly openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=webhook -addext "subjectAltName=IP:$(host_address)" \
        -keyout "$logs/webhook.key" -out "$logs/webhook.crt"
    start_server "$port" python3 e2e/kube/mirror_webhook.py "$(host_address)" "$port" "$logs/webhook.crt" "$logs/webhook.key"
    kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted >/dev/null
    k create quota strict --hard requests.cpu=8,limits.cpu=20,requests.memory=8Gi,limits.memory=8Gi >/dev/null
    k apply -f - <<POLICIES >/dev/null
apiVersion: v1
kind: LimitRange
metadata: {name: strict}
spec:
  limits:
    - {type: Container, min: {memory: 160Mi}, max: {cpu: 1, memory: 448Mi}, maxLimitRequestRatio: {cpu: 3, memory: 2}}
    - {type: Pod, max: {memory: 448Mi}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: strict-backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: $namespace
  # So it goes with the namespace if the scenario breaks off.
  ownerReferences: [{apiVersion: v1, kind: Namespace, name: $namespace, uid: $(kubectl get namespace "$namespace" --output 'jsonpath={.metadata.uid}')}]
webhooks:
  - name: mirror.e2e.lockstep.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 30
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: $namespace}}
    clientConfig: {url: "https://$(host_address):$port/", caBundle: $(base64 --wrap 0 "$logs/webhook.crt")}
    rules:
      - {apiGroups: ["", batch], apiVersions: [v1], operations: [CREATE], resources: [pods, jobs]}
      - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [statefulsets]}
POLICIES
    await 60 'the webhook answers' refuses 'label team' k run unlabelled --image "$CLI_IMAGE" --dry-run=server
}
