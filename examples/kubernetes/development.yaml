# One node, for a laptop: it survives the loss of nothing, and a roll interrupts it.
apiVersion: lockstep.dev/v1alpha1
kind: SyncCluster
metadata:
  name: dev
spec:
  nodes: 1
  replicationFactor: 1
  shards: 2
  storage:
    size: 1Gi
    reclaimPolicy: Delete
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    limits:
      memory: 512Mi
  log:
    format: text
