# Scales the Deployment `worker` by the length of the queue `orders`, with KEDA's scaler for Amazon SQS.
#
# As with Amazon, that length includes messages that wait for another one of their group. To leave those out, use KEDA's
# scaler for Prometheus, with this query:
#
#   sum(lockstep_queue_deliverable_messages{queue="orders"}) + sum(lockstep_queue_messages{queue="orders", state="in_flight"})
#
# The SyncCluster `demo` in the namespace `default` needs `spec.protocols.sqs: true`.
#
# KEDA's operator has to trust the cluster's CA. This scaler uses the AWS SDK's own HTTP client, so a certificate in
# /custom/ca is not enough. Copy `ca.crt` of the Secret `keda` into a ConfigMap `lockstep-ca` in KEDA's namespace, and
# add this to the Deployment keda-operator:
#
#   env: [{name: SSL_CERT_DIR, value: "/etc/ssl/certs:/lockstep"}]
#   volumeMounts: [{name: lockstep-ca, mountPath: /lockstep, readOnly: true}]
#   volumes: [{name: lockstep-ca, configMap: {name: lockstep-ca}}]
#
# AWS_CA_BUNDLE would replace the public CAs, and so break the scalers that call Amazon.
apiVersion: lockstep.dev/v1alpha1
kind: SyncUser
metadata:
  name: keda
spec:
  clusterRef:
    name: demo
  permissions:
    - {service: queue, prefix: orders, verbs: [read]}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: lockstep
spec:
  secretTargetRef:
    - { parameter: awsAccessKeyID, name: keda, key: AWS_ACCESS_KEY_ID }
    - { parameter: awsSecretAccessKey, name: keda, key: AWS_SECRET_ACCESS_KEY }
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker
spec:
  scaleTargetRef:
    name: worker
  maxReplicaCount: 20
  triggers:
    - type: aws-sqs-queue
      authenticationRef:
        name: lockstep
      metadata:
        awsEndpoint: https://demo.default.svc:9324
        awsRegion: us-east-1
        queueURL: https://demo.default.svc:9324/000000000000/orders
        # Messages for each pod, those in flight included.
        queueLength: "10"
