# One cluster for two teams. Each gets only the names that begin with its namespace and a dot, and a share of the memory.
apiVersion: v1
kind: Namespace
metadata:
  name: platform
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncCluster
metadata:
  name: shared
  namespace: platform
spec:
  resources:
    limits: {memory: 1Gi}
  allowedNamespaces:
    matchExpressions:
      - {key: kubernetes.io/metadata.name, operator: In, values: [shop, search]}
  quotas:
    - {tenant: shop, memory: 256Mi}
    - {tenant: search, memory: 256Mi}
---
apiVersion: v1
kind: Namespace
metadata:
  name: shop
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncQueue
metadata:
  name: orders
  namespace: shop
spec:
  clusterRef: {name: shared, namespace: platform}
  queueName: shop.orders
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncUser
metadata:
  name: web
  namespace: shop
spec:
  clusterRef: {name: shared, namespace: platform}
  permissions:
    - {service: queue, prefix: shop., verbs: [use]}
---
apiVersion: v1
kind: Namespace
metadata:
  name: search
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncCache
metadata:
  name: results
  namespace: search
spec:
  clusterRef: {name: shared, namespace: platform}
  cacheName: search.results
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncUser
metadata:
  name: web
  namespace: search
spec:
  clusterRef: {name: shared, namespace: platform}
  permissions:
    - {service: cache, prefix: search., verbs: [use]}
