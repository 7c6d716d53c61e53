# Five nodes over three zones, each on a machine of its own, on fast volumes that stay. All connections use TLS.
apiVersion: lockstep.dev/v1alpha1
kind: SyncCluster
metadata:
  name: locks
spec:
  nodes: 5
  replicationFactor: 3
  shards: 5
  image: registry.example.com/lockstep-node:0.5.0
  storage:
    size: 50Gi
    storageClassName: fast-ssd
    reclaimPolicy: Retain
    autogrow:
      limit: 200Gi
  resources:
    requests:
      cpu: "2"
      memory: 4Gi
    limits:
      memory: 4Gi
  queue:
    partitions: 8
    maxMessageSize: 256Ki
  cache:
    capacity: 1Gi
  separation: Zones
  replaceLostNodesAfter: 10m
  deletionProtection: true
  rollout:
    delay: 1m
  monitoring:
    podMonitor: true
  priorityClassName: high-priority
