{{- include "btrlog.readSwitches" . }}
{{- if .Values.networkPolicy.enabled }}
# Outgoing traffic is not limited, because a policy cannot name an object store.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "btrlog.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "btrlog.selector" . | nindent 14 }}
        {{- if .Values.admin.enabled }}
        - podSelector:
            matchLabels: {{- include "btrlog.adminSelector" . | nindent 14 }}
        {{- end }}
        {{- if (.Values.kafka).replicas }}
        - podSelector:
            matchLabels: {{- include "btrlog.kafkaSelector" . | nindent 14 }}
        {{- end }}
        {{- if .Values.mirror }}
        - podSelector:
            matchLabels: {{- include "btrlog.mirrorSelector" . | nindent 14 }}
        {{- end }}
        {{- if (.Values.csi).enabled }}
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ include "btrlog.csiNamespace" . }}}
        {{- end }}
        {{- with .Values.networkPolicy.from }}{{ toYaml . | nindent 8 }}{{ end }}
      ports:
        - {protocol: TCP, port: {{ .Values.port }}}
        - {protocol: UDP, port: {{ .Values.port }}, endPort: {{ add .Values.port .Values.udpPorts -1 }}}
{{- end }}
