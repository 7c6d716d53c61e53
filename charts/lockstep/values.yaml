# How many operators run. One acts; the others wait for its lease.
replicas: 1

# Put before the repository of every image, such as registry.example.com/lockstep. Without it, the names are those that
# `make images` gives.
registry: ""

image:
  repository: lockstep-operator
  # The chart's appVersion, if empty.
  tag: dev
  # Pins the image, whatever the tag says: sha256:...
  digest: ""
  pullPolicy: IfNotPresent
# Also for Jobs, and for nodes whose spec names none. The Secrets are not copied: create them in each cluster's namespace too.
imagePullSecrets: []

# The image of clusters whose spec names none.
nodeImage:
  repository: lockstep-node
  tag: dev
  digest: ""

# The image that saves and restores backups. Keep it at the operator's version.
cliImage:
  repository: lockstep-cli
  tag: dev
  digest: ""

# Nodes and volumes of all machines are read in any case, to know which machine is away.
# Namespaces whose clusters are kept: none named means all of them, by a ClusterRole. Named ones get a
# Role each, and nothing beyond them can be changed.
watchNamespaces: []

serviceAccount:
  # The release's name, if empty.
  name: ""
  annotations: {}

rbac:
  # Adds all of Lockstep's kinds to the roles view, edit and admin of Kubernetes. Whoever may edit a SyncCluster can
  # run any pod in its namespace, as edit and admin can already.
  aggregate: true

# User and group are 65532 unless you name others here, or OpenShift assigns them.
podSecurityContext:
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# More environment variables of the operator, as in a container's `env`.
extraEnv: []

resources:
  requests:
    cpu: 100m
    memory: 48Mi
  limits:
    memory: 256Mi

log:
  # A tracing filter.
  filter: info
  # One JSON object a line, instead of text.
  json: true

tracing:
  # Where traces of what the operator does are sent, by OTLP over gRPC: http://HOST:4317. Nowhere, if empty.
  endpoint: ""

# Only where replicas is more than 1.
podDisruptionBudget:
  enabled: true

metrics:
  # Makes a Service of the metrics' port.
  service: true
  # Makes a ServiceMonitor of the Prometheus operator.
  serviceMonitor:
    enabled: false
    labels: {}
  # Makes a PrometheusRule with alerts for the operator and for all clusters.
  rules:
    enabled: false
    labels: {}
  # Makes a ConfigMap with dashboards, which Grafana's sidecar finds by these labels.
  dashboards:
    enabled: false
    labels:
      grafana_dashboard: "1"

networkPolicy:
  # Lets only the health checks' and metrics' port be reached.
  enabled: true

podAnnotations: {}
podLabels: {}
nodeSelector: {}
# Added to those that move the operator off a lost machine after 30 seconds. One with the same key replaces them.
tolerations: []
# If empty, several operators prefer different machines.
affinity: {}
priorityClassName: ""
