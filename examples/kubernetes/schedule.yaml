# The cluster `demo` asks for the invoices at 02:00 in Berlin on weekdays, by a message to the queue `invoicing`.
apiVersion: lockstep.dev/v1alpha1
kind: SyncSchedule
metadata:
  name: invoices
spec:
  clusterRef:
    name: demo
  schedule: 0 2 * * MON-FRI
  timeZone: Europe/Berlin
  queueName: invoicing
  message:
    data: send invoices
---
apiVersion: lockstep.dev/v1alpha1
kind: SyncQueue
metadata:
  name: invoicing
spec:
  clusterRef:
    name: demo
