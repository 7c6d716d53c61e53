{{- if .Values.metrics.service }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "lockstep.name" . }}-metrics
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
spec:
  selector: {{- include "lockstep.selector" . | nindent 4 }}
  ports:
    - name: http
      port: 7403
      protocol: TCP
      targetPort: http
{{- end }}
