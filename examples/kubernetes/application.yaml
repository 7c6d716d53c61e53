# A cluster, a queue, a cache, a user, and an application that uses them. Apply it in any namespace, then:
#
#   kubectl wait --for=condition=Complete job/shop --timeout=300s
#   kubectl logs job/shop --all-containers
apiVersion: lockstep.dev/v1alpha1
kind: SyncCluster
metadata:
  name: demo
spec:
  resources:
    limits: {memory: 1Gi}
  protocols: {sqs: true, redis: true}
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncQueue
metadata:
  name: orders
spec:
  clusterRef: {name: demo}
---
# Redis clients see this cache as their database 0.
apiVersion: lockstep.dev/v1alpha1
kind: SyncCache
metadata:
  name: redis-0
spec:
  clusterRef: {name: demo}
  oneShard: true
  maxValueSize: 16Mi
---
# The operator writes this user's addresses and credentials into the Secret `shop`.
apiVersion: lockstep.dev/v1alpha1
kind: SyncUser
metadata:
  name: shop
spec:
  clusterRef: {name: demo}
  permissions:
    - {service: lock, prefix: shop/, verbs: [use]}
    - {service: queue, prefix: orders, verbs: [use]}
    - {service: cache, prefix: redis-0, verbs: [use]}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop
data:
  order: "order 42: one teapot"
---
# Publishes an order, takes it from the queue while it holds a lock, and counts it in the cache.
#
# With your own image in the first container, SQS and Redis clients need no other settings. In Python:
#
#   boto3.resource("sqs").get_queue_by_name(QueueName="orders").send_message(MessageBody="order 43")
#   redis.from_url(os.environ["REDIS_URL"]).get("shipped")
apiVersion: batch/v1
kind: Job
metadata:
  name: shop
spec:
  template:
    spec:
      # The pod may start before the cluster knows its queue or its user.
      restartPolicy: OnFailure
      initContainers:
        - name: order
          image: lockstep-cli:dev
          args: [queue, publish, orders, --file, /shop/order]
          # REDIS_URL, AWS_ENDPOINT_URL_SQS and the AWS credentials. This and the CA files below apply to all clients in the
          # container: if it also calls AWS or other servers, configure only Lockstep's clients, from the files in /lockstep.
          envFrom: [{secretRef: {name: shop}}]
          env: &env
            - {name: LOCKSTEP_ENDPOINTS, valueFrom: {secretKeyRef: {name: shop, key: endpoint}}}
            - {name: LOCKSTEP_TOKEN_FILE, value: /lockstep/token}
            - {name: LOCKSTEP_CA, value: /lockstep/ca.crt}
            - {name: AWS_CA_BUNDLE, value: /lockstep/ca.crt}          # boto3, the AWS CLI, the Go SDK
            - {name: SSL_CERT_FILE, value: /lockstep/ca.crt}          # redis-py, and other users of OpenSSL
            - {name: NODE_EXTRA_CA_CERTS, value: /lockstep/ca.crt}    # Node.js
          volumeMounts: &mounts
            - {name: lockstep, mountPath: /lockstep}
            - {name: shop, mountPath: /shop}
          resources: &resources
            requests: {cpu: 50m, memory: 64Mi}
            limits: {cpu: 200m, memory: 128Mi}
          securityContext: &restricted
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
        - name: ship
          image: lockstep-cli:dev
          args: [lock, run, shop/warehouse, --, lockstepctl, queue, consume, orders, --count, "1"]
          env: *env
          volumeMounts: *mounts
          resources: *resources
          securityContext: *restricted
      containers:
        - name: count
          image: lockstep-cli:dev
          args: [cache, incr, redis-0, shipped]
          env: *env
          volumeMounts: *mounts
          resources: *resources
          securityContext: *restricted
      volumes:
        - {name: lockstep, secret: {secretName: shop}}
        - {name: shop, configMap: {name: shop}}
