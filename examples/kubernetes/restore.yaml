# A new cluster that starts from the backup of backup.yaml.
apiVersion: lockstep.dev/v1alpha1
kind: SyncCluster
metadata:
  name: restored
spec:
  resources:
    limits: {memory: 1Gi}
  bootstrap:
    recovery:
      backupRef: {name: first}
