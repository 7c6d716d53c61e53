# A topic of the cluster `demo`: billing gets all its messages, and customs those with the header `export: yes`.
apiVersion: lockstep.dev/v1alpha1
kind: SyncTopic
metadata:
  name: order-events
spec:
  clusterRef:
    name: demo
  subscriptions:
    - queueName: billing
    - queueName: customs
      filter:
        export: "yes"
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncQueue
metadata:
  name: billing
spec:
  clusterRef:
    name: demo
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncQueue
metadata:
  name: customs
spec:
  clusterRef:
    name: demo
