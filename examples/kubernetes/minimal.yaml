# Three nodes, and defaults for everything else.
apiVersion: lockstep.dev/v1alpha1
kind: SyncCluster
metadata:
  name: demo
spec:
  resources:
    limits: {memory: 1Gi}
