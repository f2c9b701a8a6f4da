# One budget covers all zones, because every log has nodes in several.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  {{- if semverCompare ">=1.27.0-0" .Capabilities.KubeVersion.Version }}
  unhealthyPodEvictionPolicy: {{ .Values.unhealthyPodEvictionPolicy | default "IfHealthyBudget" }}
  {{- end }}
  selector:
    matchLabels: {{- include "btrlog.selector" . | nindent 6 }}
