{{- include "btrlog.readSwitches" . }}
{{- range .Values.mirror }}
{{- $name := include "btrlog.mirrorName" (list $ .) }}
{{- $selector := printf "%s\nbtrlog/mirror: %q" (include "btrlog.mirrorSelector" $) $name }}
{{- $secrets := dict }}
{{- if .sourceSecret }}
{{- $_ := set $secrets "source" .sourceSecret }}
{{- end }}
{{- if not $.Values.credentials.insecure }}
{{- $_ := set $secrets "target" (include "btrlog.mirrorSecret" (list $ .)) }}
{{- end }}
---
# The pods elect the one that copies through the mirror's own log, so they need neither names nor volumes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "btrlog.labels" $ | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 2 . }}
  # A new pod cannot start its work while the source is away, so an old one stays until the new one is ready.
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- $selector | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- toYaml $.Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: [{{ range $.Values.image.pullSecrets }}{name: {{ quote . }}}, {{ end }}]
      tolerations: {{ toJson $.Values.tolerations }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ $.Values.zoneLabel }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
      containers:
        - name: mirror
          image: {{ include "btrlog.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args:
            - mirror
            - run
            - --name={{ .name }}
            - {{ print "--nodes=" (join "," .sourceNodes) | quote }}
            {{- if $secrets.source }}
            - --credentials=/etc/btrlog/source
            {{- end }}
            - --to-nodes={{ include "btrlog.address" $ }}
            # Without this flag, the mirror would show the source's credentials to this cluster.
            - --to-credentials={{ if $secrets.target }}/etc/btrlog/target{{ end }}
            - "--metrics=[$(POD_IP)]:9460"
            {{- with .delay }}
            - --delay={{ . }}
            {{- end }}
            {{- with .logs }}
            - {{ print "--logs=" (join "," .) | quote }}
            {{- end }}
            {{- range .extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: metrics, containerPort: 9460}
          # There is no liveness probe, because a restart does not mend an outage of either cluster.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {{ toJson (merge (dict) (.resources | default dict) (dict "cpu" "250m" "memory" "512Mi")) }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          {{- if $secrets }}
          volumeMounts:
            {{- range $side, $_ := $secrets }}
            - {name: {{ $side }}, mountPath: /etc/btrlog/{{ $side }}, readOnly: true}
            {{- end }}
      # All keys are mounted, because a Secret may have a token in place of a certificate.
      volumes:
        {{- range $side, $secret := $secrets }}
        - name: {{ $side }}
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ quote $secret }}}
        {{- end }}
          {{- end }}
{{- end }}
{{- if and .Values.mirror .Values.networkPolicy.enabled }}
---
# A mirror serves only its metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-mirror
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "btrlog.mirrorSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  {{- with .Values.networkPolicy.from }}
  ingress:
    - from: {{ toJson . }}
      ports:
        - {protocol: TCP, port: 9460}
  {{- end }}
{{- end }}
{{- if and .Values.mirror (.Values.podMonitor).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-mirror
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "btrlog.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "btrlog.mirrorSelector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      # The alerts would take a job whose name begins with "btrlog" for a cluster of nodes.
      relabelings:
        - {action: replace, targetLabel: job, replacement: "mirrors/{{ .Release.Namespace }}/{{ .Release.Name }}"}
{{- end }}
