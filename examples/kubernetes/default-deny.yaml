# For the namespace of a SyncCluster that denies all traffic by default. The operator's own policy admits callers to the
# nodes; these let the pods call out. The operator needs default-deny-operator.yaml.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lockstep-nodes-egress
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: lockstep, app.kubernetes.io/component: node}
  policyTypes: [Egress]
  egress:
    # DNS at any address, because it may be a cache on the machine. OpenShift uses port 5353.
    - ports: [{port: 53, protocol: UDP}, {port: 53}, {port: 5353, protocol: UDP}, {port: 5353}]
    - to:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: lockstep, app.kubernetes.io/component: node}
      ports: [{port: 7400}, {port: 7401}]
---
# The Jobs that save, restore, list and delete backups.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lockstep-jobs-egress
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: lockstep, app.kubernetes.io/component: backup}
  policyTypes: [Egress]
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53}, {port: 5353, protocol: UDP}, {port: 5353}]
    - to:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: lockstep, app.kubernetes.io/component: node}
      ports: [{port: 7400}]
    # The store, over HTTPS. Add `to` if you know its addresses.
    - ports: [{port: 443}]
---
# Your applications, if they have this label.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lockstep-clients-egress
spec:
  podSelector:
    matchLabels: {lockstep.dev/client: "true"}
  policyTypes: [Egress]
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53}, {port: 5353, protocol: UDP}, {port: 5353}]
    - to:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: lockstep, app.kubernetes.io/component: node}
      # gRPC, HTTP, Redis and SQS.
      ports: [{port: 7400}, {port: 7402}, {port: 6379}, {port: 9324}]
