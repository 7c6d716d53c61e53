# Backups of the cluster `demo` on a volume: one now, and one every night.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backups
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Gi}}
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncBackup
metadata:
  name: first
spec:
  clusterRef: {name: demo}
  store:
    volume: {claimName: backups}
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncBackupSchedule
metadata:
  name: nightly
spec:
  clusterRef: {name: demo}
  schedule: "30 2 * * *"
  timeZone: Europe/Berlin
  retention: {keepLast: 7}
  store:
    volume: {claimName: backups}
