# For the operator's namespace, if that denies all traffic by default. The chart's own policy admits health checks and scrapes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lockstep-operator-egress
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: lockstep-operator}
  policyTypes: [Egress]
  egress:
    # DNS at any address, because it may be a cache on the machine. OpenShift uses port 5353.
    - ports: [{port: 53, protocol: UDP}, {port: 53}, {port: 5353, protocol: UDP}, {port: 5353}]
    # The API server, which no selector can name. `kubectl get endpointslice kubernetes -n default` shows its port.
    - ports: [{port: 443}, {port: 6443}]
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels: {app.kubernetes.io/name: lockstep, app.kubernetes.io/component: node}
      ports: [{port: 7400}]
