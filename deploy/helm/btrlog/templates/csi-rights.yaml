{{- include "btrlog.readSwitches" . }}
{{- /* Each part of the driver has rules for the whole cluster, and rules for its own namespace. */}}
{{- define "btrlog.csiRules" -}}
controller:
  ClusterRole:
    - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
    - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
    - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
    - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
    - {apiGroups: [storage.k8s.io], resources: [storageclasses, volumeattributesclasses], verbs: [get, list, watch]}
    - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
    - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch, update]}
    - apiGroups: [snapshot.storage.k8s.io]
      resources: [volumesnapshotcontents, volumesnapshotcontents/status]
      verbs: [get, list, watch, update, patch]
  Role:
    - {apiGroups: [""], resources: [secrets], verbs: [get]}
plugin:
  ClusterRole:
    - {apiGroups: [""], resources: [nodes], verbs: [get]}
    - {apiGroups: [""], resources: [events], verbs: [create]}
    # A database whose daemon has died must be replaced, and a deleted one needs no daemon.
    - {apiGroups: [""], resources: [pods], verbs: [get, delete]}
  Role:
    - {apiGroups: [""], resources: [pods], verbs: [list, create]}
{{- if .Values.csi.failoverAfter }}
failover:
  ClusterRole:
    - {apiGroups: [""], resources: [nodes], verbs: [get, list]}
    - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
    - {apiGroups: [""], resources: [persistentvolumeclaims, persistentvolumes], verbs: [get]}
    - {apiGroups: [""], resources: [events], verbs: [create]}
  Role:
    - {apiGroups: [""], resources: [secrets], verbs: [get]}
{{- end }}
{{- end }}

{{- if (.Values.csi).enabled }}
{{- $namespace := include "btrlog.csiNamespace" . }}
{{- range $part, $roles := include "btrlog.csiRules" . | fromYaml }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $.Release.Name }}-{{ $part }}
  namespace: {{ $namespace }}
  labels: {{- include "btrlog.labels" $ | nindent 4 }}
{{- range $kind, $rules := $roles }}
{{- $name := printf "%s-%s" (include "btrlog.csiGlobalName" $) $part }}
{{- range $suffix := list "" "Binding" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}{{ $suffix }}
metadata:
  name: {{ $name }}
  {{- if eq $kind "Role" }}
  namespace: {{ $namespace }}
  {{- end }}
  labels: {{- include "btrlog.labels" $ | nindent 4 }}
{{- if $suffix }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $.Release.Name }}-{{ $part }}, namespace: {{ $namespace }}}
{{- else }}
rules: {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
