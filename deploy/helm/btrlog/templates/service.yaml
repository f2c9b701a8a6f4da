# This Service only provides names. Clients must reach each node itself, never through a load balancer.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node that is not ready, for example because its disk is full, still serves reads and takeovers.
  publishNotReadyAddresses: true
  selector: {{- include "btrlog.selector" . | nindent 4 }}
  ports:
    - {name: tcp, port: {{ .Values.port }}, protocol: TCP}
