apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "lockstep.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "lockstep.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "lockstep.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "lockstep.serviceAccount" . }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      terminationGracePeriodSeconds: 30
      {{- /* OpenShift assigns each namespace its own users. */}}
      {{- $user := ternary (dict) (dict "runAsUser" 65532 "runAsGroup" 65532) (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
      securityContext: {{- toYaml (mergeOverwrite $user (.Values.podSecurityContext | default dict)) | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "lockstep.image" (dict "image" .Values.image "root" .) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [run]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: LOCKSTEP_OPERATOR_LEASE
              value: {{ include "lockstep.name" . }}
            - name: LOCKSTEP_OPERATOR_NODE_IMAGE
              value: {{ include "lockstep.image" (dict "image" .Values.nodeImage "root" .) | quote }}
            - name: LOCKSTEP_OPERATOR_CLI_IMAGE
              value: {{ include "lockstep.image" (dict "image" .Values.cliImage "root" .) | quote }}
            - name: LOCKSTEP_OPERATOR_IMAGE
              value: {{ include "lockstep.image" (dict "image" .Values.image "root" .) | quote }}
            {{- with .Values.imagePullSecrets }}
            - name: LOCKSTEP_OPERATOR_PULL_SECRETS
              value: "{{ range $at, $secret := . }}{{ if $at }},{{ end }}{{ $secret.name }}{{ end }}"
            {{- end }}
            - name: LOCKSTEP_OPERATOR_NAMESPACES
              value: {{ join "," .Values.watchNamespaces | quote }}
            - name: LOCKSTEP_OPERATOR_LOG
              value: {{ .Values.log.filter | quote }}
            - name: LOCKSTEP_OPERATOR_LOG_JSON
              value: {{ .Values.log.json | quote }}
            {{- with .Values.tracing.endpoint }}
            - name: OTEL_EXPORTER_OTLP_ENDPOINT
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: http
              containerPort: 7403
              protocol: TCP
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- /* The default is five minutes, in which nobody would repair what was lost with the same machine. */}}
      tolerations:
        {{- $keys := list }}
        {{- range .Values.tolerations }}{{ $keys = append $keys (.key | default "") }}{{ end }}
        {{- range list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" }}
        {{- if not (has . $keys) }}
        - {key: {{ . }}, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        {{- end }}
        {{- end }}
        {{- with .Values.tolerations }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "lockstep.selector" . | nindent 20 }}
      {{- end }}
