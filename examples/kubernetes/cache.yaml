# A namespace of the cache of the cluster `demo`, for values that live for an hour.
apiVersion: lockstep.dev/v1alpha1
kind: SyncCache
metadata:
  name: sessions
spec:
  clusterRef:
    name: demo
  defaultTtl: 1h
  maxSizePerShard: 64Mi
