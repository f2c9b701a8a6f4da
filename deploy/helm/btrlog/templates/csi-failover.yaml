{{- include "btrlog.readSwitches" . }}
{{- if and (.Values.csi).enabled (.Values.csi).failoverAfter }}
# Both pods work at once. They run on different machines, so one outlives the machine that fails.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-failover
  namespace: {{ include "btrlog.csiNamespace" . }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels: {{- include "btrlog.csiSelector" (list . "failover") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "btrlog.csiSelector" (list . "failover") | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}-failover
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: {{ include "btrlog.pullSecrets" . }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "btrlog.csiSelector" (list . "failover") | nindent 18 }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {{- include "btrlog.csiSelector" (list . "failover") | nindent 20 }}
      containers:
        - name: failover
          image: {{ include "btrlog.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - csi
            - failover
            - --name={{ .Values.csi.driverName }}
            - --nodes={{ include "btrlog.address" . }}
            - --after={{ .Values.csi.failoverAfter }}
          env:
            - {name: TMPDIR, value: /secrets}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /secrets}
      volumes:
        - {name: secrets, emptyDir: {medium: Memory}}
{{- end }}
