{{- if .Values.rbac.aggregate }}
# Whoever may view or edit a namespace may do so with Lockstep's objects in it. Kubernetes adds the rights of
# view to edit, and those of edit to admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-view
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [lockstep.dev]
    resources: [syncclusters, syncclusters/scale, syncqueues, synctopics, syncschedules, synccaches, syncusers, syncbackups, syncbackupschedules, syncrestores]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-edit
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [lockstep.dev]
    resources: [syncclusters, syncclusters/scale, syncqueues, synctopics, syncschedules, synccaches, syncusers, syncbackups, syncbackupschedules, syncrestores]
    verbs: [create, update, patch, delete, deletecollection]
{{- end }}
