{{- if not .Values.watchNamespaces }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
rules: {{- include "lockstep.rules" . | nindent 2 }}
{{- end }}
---
# Machines and volumes belong to no namespace: whether a node may be replaced depends on them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-machines
  labels: {{- include "lockstep.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  # Whether a cluster's allowedNamespaces selects a namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Whether another release, which keeps a cluster, still does.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get]
