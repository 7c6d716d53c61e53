{{- if and .Values.watchNamespaces (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- $resources := "[syncqueues, synctopics, syncschedules, synccaches, syncusers, syncbackups]" }}
# A namespace that is deleted takes the operator's Role with it, and then waits for the operator's finalizers. These
# rights outlast it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-finalizers
  labels: {{- include "lockstep.labels" . | nindent 4 }}
rules:
  - apiGroups: [lockstep.dev]
    resources: {{ $resources }}
    verbs: [get, list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-finalizers
  labels: {{- include "lockstep.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-finalizers
subjects:
  - kind: ServiceAccount
    name: {{ include "lockstep.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
---
# RBAC cannot confine a ClusterRole to namespaces from outside of them; this does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-finalizers
  labels: {{- include "lockstep.labels" . | nindent 4 }}
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [lockstep.dev]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: {{ $resources }}
  matchConditions:
    - name: operator
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ include "lockstep.serviceAccount" . }}'
  validations:
    - expression: {{ printf "request.namespace in %s" (toJson .Values.watchNamespaces) | squote }}
      message: this operator may change objects only in its watchNamespaces
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-finalizers
  labels: {{- include "lockstep.labels" . | nindent 4 }}
spec:
  policyName: {{ include "lockstep.name" . }}-{{ .Release.Namespace }}-finalizers
  validationActions: [Deny]
{{- end }}
