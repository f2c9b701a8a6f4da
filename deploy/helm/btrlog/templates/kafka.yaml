{{- include "btrlog.readSwitches" . }}
{{- if (.Values.kafka).replicas }}
{{- $name := print .Release.Name "-kafka" }}
{{- if semverCompare "<1.28.0-0" .Capabilities.KubeVersion.Version }}
{{- fail "gateways need Kubernetes 1.28, which labels each pod with its number" }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A gateway leads partitions as soon as it has joined, so its name must resolve by then.
  publishNotReadyAddresses: true
  selector: {{- include "btrlog.kafkaSelector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, protocol: TCP}
---
# Gateways have no volumes. A StatefulSet gives them their ids and names.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.kafka.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "btrlog.kafkaSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "btrlog.kafkaSelector" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: [{{ range .Values.image.pullSecrets }}{name: {{ quote . }}}, {{ end }}]
      tolerations: {{ toJson .Values.tolerations }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ .Values.zoneLabel }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "btrlog.kafkaSelector" . | nindent 14 }}
      containers:
        - name: gateway
          image: {{ include "btrlog.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - kafka
            - --id=$(POD_INDEX)
            - --nodes={{ include "btrlog.address" . }}
            - "--listen=[$(POD_IP)]:9092"
            - "--metrics=[$(POD_IP)]:9093"
            - --advertise={{ $name }}-$(POD_INDEX).{{ $name }}.{{ .Release.Namespace }}.svc
            - {{ ternary "--insecure" "--credentials=/etc/btrlog/kafka" .Values.credentials.insecure }}
            {{- range .Values.kafka.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: metrics, containerPort: 9093}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics, scheme: {{ ternary "HTTP" "HTTPS" .Values.credentials.insecure }}}
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {{ toJson .Values.kafka.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          {{- if not .Values.credentials.insecure }}
          volumeMounts:
            - {name: credentials, mountPath: /etc/btrlog/kafka, readOnly: true}
      volumes:
        - name: credentials
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ $name }}{{ .Values.credentials.secretSuffix }}
                  optional: true
                  items: [{{ range .Values.credentials.files }}{key: {{ quote . }}, path: {{ quote . }}}, {{ end }}]
          {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "btrlog.kafkaSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # For transactions, the gateways connect to each other.
    - from:
        - podSelector:
            matchLabels: {{- include "btrlog.kafkaSelector" . | nindent 14 }}
    {{- with .Values.networkPolicy.from }}
    - from: {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}
