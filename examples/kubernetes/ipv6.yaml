# Where pods have IPv6 addresses first, nodes listen on IPv6 by themselves. Only your own addresses differ.
apiVersion: lockstep.dev/v1alpha1
kind: SyncCluster
metadata:
  name: six
spec:
  resources:
    limits: {memory: 1Gi}
  tls:
    hosts: ["2001:db8::7400"]
  networkPolicy:
    clients:
      - podSelector: {}
      - ipBlock: {cidr: "2001:db8::/32"}
