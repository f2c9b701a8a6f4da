{{- include "btrlog.readSwitches" . }}
{{- if (.Values.csi).enabled }}
# A mounted volume and a failover do without the controller, so one pod is enough.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  namespace: {{ include "btrlog.csiNamespace" . }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- include "btrlog.csiSelector" (list . "controller") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "btrlog.csiSelector" (list . "controller") | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: {{ include "btrlog.pullSecrets" . }}
      tolerations: {{ toJson .Values.tolerations }}
      containers:
        - name: controller
          image: {{ include "btrlog.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - csi
            - controller
            - --name={{ .Values.csi.driverName }}
            - --nodes={{ include "btrlog.address" . }}
            - --cache=/cache
          env:
            - {name: TMPDIR, value: /secrets}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 10m, memory: 128Mi}
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: secrets, mountPath: /secrets}
            - {name: cache, mountPath: /cache}
        {{- $sidecars := list "provisioner" "resizer" }}
        {{- if include "btrlog.hasSnapshots" . }}
        {{- $sidecars = append $sidecars "snapshotter" }}
        {{- end }}
        {{- range $sidecars }}
        - name: {{ . }}
          image: {{ get $.Values.csi.sidecars . | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - --timeout=2m
            {{- if eq . "resizer" }}
            # A volume grows while it is in use, so the resizer need not watch all pods.
            - --handle-volume-inuse-error=false
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          securityContext: *confined
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {medium: Memory}}
        - {name: secrets, emptyDir: {medium: Memory}}
        - {name: cache, emptyDir: {}}
{{- end }}
