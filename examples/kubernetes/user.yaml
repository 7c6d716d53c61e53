# A user of the cluster `demo`, and a pod that takes a lock as that user.
apiVersion: lockstep.dev/v1alpha1
kind: SyncUser
metadata:
  name: billing
spec:
  clusterRef: {name: demo}
  permissions:
    - {service: lock, prefix: orders/, verbs: [use]}
    - {service: queue, prefix: orders, verbs: [use]}
    - {service: cache, prefix: sessions, verbs: [read]}
    - {service: cache, prefix: redis-0, verbs: [use]}
---
apiVersion: v1
kind: Pod
metadata:
  name: billing
spec:
  restartPolicy: OnFailure
  containers:
    - name: billing
      image: lockstep-cli:dev
      args: [lock, run, orders/42, --, lockstepctl, lock, show, orders/42]
      env:
        - {name: LOCKSTEP_ENDPOINTS, valueFrom: {secretKeyRef: {name: billing, key: endpoint}}}
        - {name: LOCKSTEP_CA, value: /lockstep/ca.crt}
        - {name: LOCKSTEP_TOKEN_FILE, value: /lockstep/token}
      # Without subPath, or new credentials do not arrive.
      volumeMounts: [{name: lockstep, mountPath: /lockstep}]
  volumes: [{name: lockstep, secret: {secretName: billing}}]
