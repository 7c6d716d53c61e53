# A user of the cluster `demo` with a client certificate, which the operator renews in the Secret `shipping`.
apiVersion: lockstep.dev/v1alpha1
kind: SyncUser
metadata:
  name: shipping
spec:
  clusterRef: {name: demo}
  authentication: {type: tls}
  permissions:
    - {service: lock, prefix: parcels/, verbs: [use]}
