{{- include "btrlog.readSwitches" . }}
{{- if .Values.admin.enabled }}
# A place to run commands. They must reach every node at its pod's address, which an operator's own machine usually
# cannot. The pod's main process serves the dashboard on loopback, for "kubectl port-forward".
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-admin
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  replicas: 1
  # During a rolling update, "kubectl exec" could choose the old pod.
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- include "btrlog.adminSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "btrlog.adminSelector" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: admin
          image: {{ include "btrlog.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [dashboard, --port={{ .Values.port }}]
          env:
            - {name: BTRLOG_NODES, value: {{ include "btrlog.address" . | quote }}}
            {{- if not .Values.credentials.insecure }}
            - {name: BTRLOG_CREDENTIALS, value: /etc/btrlog/admin}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 10m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # "btrlog mount fork" keeps its cache there.
            - {name: scratch, mountPath: /var/tmp}
            {{- if not .Values.credentials.insecure }}
            - {name: credentials, mountPath: /etc/btrlog/admin, readOnly: true}
            {{- end }}
      volumes:
        - {name: scratch, emptyDir: {}}
        {{- if not .Values.credentials.insecure }}
        - name: credentials
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ .Release.Name }}-admin{{ .Values.credentials.secretSuffix }}
                  items:
                    - {key: ca.crt, path: ca.crt}
                    - {key: tls.crt, path: tls.crt}
                    - {key: tls.key, path: tls.key}
        {{- end }}
{{- end }}
