{{/* The labels that select all nodes of the release. Kubernetes does not allow changing them. */}}
{{- define "btrlog.selector" -}}
app.kubernetes.io/name: btrlog
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The admin pod has another name, so that the Service and the disruption budget do not take it for a node. */}}
{{- define "btrlog.adminSelector" -}}
app.kubernetes.io/name: btrlog-admin
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "btrlog.kafkaSelector" -}}
app.kubernetes.io/name: btrlog-kafka
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* These labels select the pods of all mirrors. The label btrlog/mirror tells them apart. */}}
{{- define "btrlog.mirrorSelector" -}}
app.kubernetes.io/name: btrlog-mirror
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The name of a mirror's Deployment, from the root and an entry. A log's name allows more characters than that. */}}
{{- define "btrlog.mirrorName" -}}
{{ (first .).Release.Name }}-mirror-{{ regexReplaceAll "[._]" (lower (last .).name) "-" }}
{{- end }}

{{/* The name of a mirror's Secret for this cluster, from the same two arguments. */}}
{{- define "btrlog.mirrorSecret" -}}
{{ (last .).secret | default (print (include "btrlog.mirrorName" .) (first .).Values.credentials.secretSuffix) }}
{{- end }}

{{- define "btrlog.address" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc:{{ .Values.port }}
{{- end }}

{{- define "btrlog.labels" -}}
{{ include "btrlog.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "btrlog.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end }}
{{- end }}

{{/* The names of all pods, separated by spaces. A pod's name is also its node's name. */}}
{{- define "btrlog.pods" -}}
{{- $pods := list }}
{{- range $zone := .Values.zones }}
{{- range until (int $zone.replicas) }}
{{- $pods = append $pods (printf "%s-%s-%d" $.Release.Name $zone.name .) }}
{{- end }}
{{- end }}
{{- join " " $pods }}
{{- end }}
