# Brings the queue `orders` back into the running cluster `demo`, from the backup of backup.yaml, under a new name.
apiVersion: lockstep.dev/v1alpha1
kind: SyncRestore
metadata:
  name: orders
spec:
  clusterRef: {name: demo}
  backupRef: {name: first}
  queues:
    - name: orders
      newName: orders-restored
