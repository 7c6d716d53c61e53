{{- if .Values.metrics.rules.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "lockstep.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
    {{- with .Values.metrics.rules.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "monitoring/rules.yaml" | nindent 2 }}
{{- end }}
