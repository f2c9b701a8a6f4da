{{- include "btrlog.readSwitches" . }}
{{- if (.Values.podMonitor).enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "btrlog.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "btrlog.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: tcp
      interval: 15s
      # The alerts need one job for each cluster, with a name that begins with "btrlog".
      relabelings:
        - {action: replace, targetLabel: job, replacement: "btrlog/{{ .Release.Namespace }}/{{ .Release.Name }}"}
      {{- if not .Values.credentials.insecure }}
      {{- $secret := print .Release.Name "-monitor" .Values.credentials.secretSuffix }}
      scheme: https
      tlsConfig:
        # A certificate cannot name a pod's changing address.
        serverName: {{ .Release.Name }}.{{ .Release.Namespace }}.svc
        ca: {secret: {name: {{ $secret }}, key: ca.crt}}
        cert: {secret: {name: {{ $secret }}, key: tls.crt}}
        keySecret: {name: {{ $secret }}, key: tls.key}
      {{- end }}
{{- end }}
