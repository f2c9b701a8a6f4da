{{- include "btrlog.readSwitches" . }}
{{- if (.Values.csi).enabled }}
{{- $csi := .Values.csi }}
{{- $template := include "btrlog.daemonPod" . | fromYaml | toJson }}
{{- $sockets := printf "%s/plugins/%s" $csi.kubeletDir $csi.driverName }}
{{- $mounts := printf "/run/%s" $csi.driverName }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-daemon
  namespace: {{ include "btrlog.csiNamespace" . }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
data:
  pod.json: {{ quote $template }}
---
# The volumes' daemons are pods of their own, so these pods may be replaced at any time.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-plugin
  namespace: {{ include "btrlog.csiNamespace" . }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  updateStrategy:
    rollingUpdate: {maxUnavailable: 25%}
  selector:
    matchLabels: {{- include "btrlog.csiSelector" (list . "plugin") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "btrlog.csiSelector" (list . "plugin") | nindent 8 }}
      annotations:
        # The plugin reads the template when it starts.
        btrlog/daemon: {{ sha256sum $template }}
    spec:
      serviceAccountName: {{ .Release.Name }}-plugin
      priorityClassName: system-node-critical
      tolerations: [{operator: Exists}]
      nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") $csi.nodeSelector | toJson }}
      # The plugin kills a daemon that hangs. A kubelet does not shorten the grace of a pod that is already evicted.
      hostPID: true
      enableServiceLinks: false
      securityContext: {runAsUser: 0, runAsGroup: 0}
      imagePullSecrets: {{ include "btrlog.pullSecrets" . }}
      containers:
        - name: plugin
          image: {{ include "btrlog.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - csi
            - node
            - --name={{ $csi.driverName }}
            - --nodes={{ include "btrlog.address" . }}
            - --machine=$(MACHINE)
            - --dir={{ $mounts }}
            - --cache={{ $csi.cache.path }}
            - --cache-size={{ include "btrlog.text" $csi.cache.size }}
            - --keep-free={{ $csi.cache.keepFree }}
            - --pod-template=/etc/btrlog/daemon/pod.json
          env:
            - name: MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: mounts, mountPath: {{ $mounts }}, mountPropagation: Bidirectional}
            - {name: pods, mountPath: {{ $csi.kubeletDir }}/pods, mountPropagation: Bidirectional}
            - {name: daemon, mountPath: /etc/btrlog/daemon, readOnly: true}
        - name: registrar
          image: {{ quote $csi.sidecars.registrar }}
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path={{ $sockets }}/csi.sock
          resources:
            requests: {cpu: 5m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: {{ $sockets }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: {{ $csi.kubeletDir }}/plugins_registry, type: Directory}}
        - {name: pods, hostPath: {path: {{ $csi.kubeletDir }}/pods, type: Directory}}
        - {name: mounts, hostPath: {path: {{ $mounts }}, type: DirectoryOrCreate}}
        - {name: daemon, configMap: {name: {{ .Release.Name }}-daemon}}
{{- end }}
