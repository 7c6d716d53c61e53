{{- define "lockstep.name" -}}
{{- if contains .Chart.Name .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ printf "%s-%s" .Release.Name .Chart.Name | trunc 50 | trimSuffix "-" }}{{ end }}
{{- end }}

{{- define "lockstep.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (include "lockstep.name" .) }}
{{- end }}

{{/* The reference of an image: takes its values and the root context. */}}
{{- define "lockstep.image" -}}
{{ with .root.Values.registry }}{{ trimSuffix "/" . }}/{{ end }}{{ .image.repository }}:{{ .image.tag | default .root.Chart.AppVersion }}{{ with .image.digest }}@{{ . }}{{ end }}
{{- end }}

{{- define "lockstep.selector" -}}
app.kubernetes.io/name: lockstep-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "lockstep.labels" -}}
{{ include "lockstep.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/component: operator
app.kubernetes.io/part-of: lockstep
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end }}

{{/* What the operator may do with clusters, what they own, and what they hold: all of it is used, and nothing else. */}}
{{- define "lockstep.rules" -}}
- apiGroups: [lockstep.dev]
  resources: [syncclusters]
  verbs: [get, list, watch, patch]
- apiGroups: [lockstep.dev]
  resources: [syncclusters/status]
  verbs: [patch]
- apiGroups: [lockstep.dev]
  resources: [syncqueues, synctopics, syncschedules, synccaches, syncusers]
  verbs: [get, list, watch, patch]
- apiGroups: [lockstep.dev]
  resources: [syncqueues/status, synctopics/status, syncschedules/status, synccaches/status, syncusers/status, syncbackups/status, syncbackupschedules/status, syncrestores/status]
  verbs: [patch]
- apiGroups: [lockstep.dev]
  resources: [syncbackups]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [lockstep.dev]
  resources: [syncbackupschedules]
  verbs: [get, list, watch, patch]
- apiGroups: [lockstep.dev]
  resources: [syncrestores]
  verbs: [get, list, watch]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, create]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
# The only pod that it creates itself checks an image before any node runs it.
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, list, watch, create, patch]
# Certificates, and the credentials of users. They are not watched: that would take the right to list all Secrets.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch]
# For spec.tls.issuerRef.
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, create, patch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch]
# Looked at before: what is another's is left as it is. Deleted where the spec no longer wants them; so are
# PodMonitors.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [get, list, watch, create, patch, delete]
# Default requests and limits are fitted into them.
- apiGroups: [""]
  resources: [limitranges]
  verbs: [list]
# Why a StatefulSet's or a Job's pods are not created is said in events alone.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end }}
