# A queue of the cluster `demo`, and one for the messages that nobody could handle.
apiVersion: lockstep.dev/v1alpha1
kind: SyncQueue
metadata:
  name: orders
spec:
  clusterRef:
    name: demo
  deadLetter:
    maxDeliveries: 5
    queueName: failed-orders
  limits:
    messages: 1000000
    bytes: 2Gi
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncQueue
metadata:
  name: failed-orders
spec:
  clusterRef:
    name: demo
