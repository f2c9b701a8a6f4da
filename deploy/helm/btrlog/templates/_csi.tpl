{{- define "btrlog.csiNamespace" -}}
{{ .Values.csi.namespace | default (print .Release.Namespace "-csi") }}
{{- end }}

{{/* The name of what belongs to no namespace. */}}
{{- define "btrlog.csiGlobalName" -}}
{{ .Release.Namespace }}-{{ .Release.Name }}-csi
{{- end }}

{{/* The labels that select one part of the driver. The argument is the list of the root and the part's name. */}}
{{- define "btrlog.csiSelector" -}}
app.kubernetes.io/name: btrlog-csi-{{ last . }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- end }}

{{/* This is empty unless the cluster has the resources for snapshots. */}}
{{- define "btrlog.hasSnapshots" -}}
{{ if .Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1" }}true{{ end }}
{{- end }}

{{- define "btrlog.pullSecrets" -}}
[{{ range .Values.image.pullSecrets }}{name: {{ quote . }}}, {{ end }}]
{{- end }}

{{/* The pod of one volume's daemon. The plugin puts the volume's directory in place of {directory}. */}}
{{- define "btrlog.daemonPod" -}}
apiVersion: v1
kind: Pod
metadata:
  namespace: {{ include "btrlog.csiNamespace" . }}
  labels: {{- include "btrlog.csiSelector" (list . "volume") | nindent 4 }}
  annotations:
    # A machine is drained for its databases' sake or not at all; their daemons follow them.
    cluster-autoscaler.kubernetes.io/safe-to-evict: "true"
spec:
  # A second daemon would not heal the files that the database has open.
  restartPolicy: Never
  # After an eviction, the daemon serves until its database has gone. That may never happen, because a drain can be
  # cancelled, so these are a hundred years.
  terminationGracePeriodSeconds: 3153600000
  priorityClassName: {{ include "btrlog.csiGlobalName" . }}-daemon
  tolerations: [{operator: Exists}]
  # A process that waits for the daemon can be killed only if the daemon sees it in /proc.
  hostPID: true
  automountServiceAccountToken: false
  enableServiceLinks: false
  imagePullSecrets: {{ include "btrlog.pullSecrets" . }}
  containers:
    - name: daemon
      image: {{ include "btrlog.image" . | quote }}
      imagePullPolicy: IfNotPresent
      args: [csi, volume, "{directory}"]
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {{ toJson .Values.csi.resources }}
      securityContext: {privileged: true, runAsUser: 0, runAsGroup: 0, readOnlyRootFilesystem: true}
      volumeMounts:
        - {name: volume, mountPath: "{directory}", mountPropagation: Bidirectional}
        - {name: cache, mountPath: {{ .Values.csi.cache.path }}}
  volumes:
    - {name: volume, hostPath: {path: "{directory}", type: Directory}}
    - {name: cache, hostPath: {path: {{ .Values.csi.cache.path }}, type: DirectoryOrCreate}}
{{- end }}
