{{- include "btrlog.readSwitches" . }}
{{- $extraDisks := untilStep 1 (int (default 1 .Values.storage.disks)) 1 }}
{{- range $zone := .Values.zones }}
{{- with $ }}
{{- $name := printf "%s-%s" .Release.Name $zone.name }}
---
# Each zone has its own StatefulSet. Spread constraints apply only when a pod is scheduled, and local volumes would make
# any imbalance permanent.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "btrlog.labels" . | nindent 4 }}
  annotations:
    btrlog/zone: {{ $zone.zone | quote }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ $zone.replicas }}
  # One node that is not ready must not keep the others from starting.
  podManagementPolicy: Parallel
  # A rolling update would restart a node in every zone at once. "btrlog cluster roll" restarts the pods instead.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      {{- include "btrlog.selector" . | nindent 6 }}
      btrlog/set: {{ $zone.name | quote }}
  template:
    metadata:
      labels:
        {{- include "btrlog.selector" . | nindent 8 }}
        btrlog/set: {{ $zone.name | quote }}
        {{- $labels := deepCopy (.Values.podLabels | default dict) }}
        {{- /* AKS gives the account's identity only to pods with this label. */}}
        {{- if hasKey ((.Values.serviceAccount).annotations | default dict) "azure.workload.identity/client-id" }}
        {{- $labels = merge $labels (dict "azure.workload.identity/use" "true") }}
        {{- end }}
        {{- with $labels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      automountServiceAccountToken: false
      # A Service named btrlog would otherwise add variables that start with BTRLOG_, like the node's settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 150
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      nodeSelector: {{- merge (dict .Values.zoneLabel $zone.zone) .Values.nodeSelector | toYaml | nindent 8 }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "btrlog.selector" . | nindent 18 }}
      containers:
        - name: node
          image: {{ include "btrlog.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - node
            - --id=$(POD_NAME)
            - {{ print "--zone=" $zone.zone | quote }}
            # The brackets are for IPv6. This flag also accepts them around an IPv4 address, but --nodes does not.
            - "--listen=[$(POD_IP)]:{{ .Values.port }}"
            - --dir=/var/lib/btrlog/node
            {{- range $extraDisks }}
            - --extra-dir=/var/lib/btrlog-{{ . }}/node
            {{- end }}
            - {{ print "--store=" .Values.store | quote }}
            - --shards={{ .Values.shards }}
            {{- if .Values.credentials.insecure }}
            - --insecure
            {{- else }}
            - --credentials=/etc/btrlog/nodes/$(POD_NAME)
            {{- end }}
            {{- with include "btrlog.text" .Values.storage.budget }}
            - --disk-budget={{ . }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: BTRLOG_NODE_HOST_ID
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- with include "btrlog.text" .Values.replaceAfter }}
            - {name: BTRLOG_NODE_REPLACE_AFTER, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.acceptUnsafe }}
            - {name: BTRLOG_NODE_ACCEPT_UNSAFE, value: {{ join "," . | quote }}}
            {{- end }}
            # These two are for commands that "kubectl exec" runs.
            - name: BTRLOG_NODES
              value: {{ include "btrlog.address" . | quote }}
            {{- if not .Values.credentials.insecure }}
            - name: BTRLOG_CREDENTIALS
              value: /etc/btrlog/nodes/$(POD_NAME)
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.storeSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          # The UDP ports are not listed. A patch identifies ports by their number alone, so Helm 3 and "kubectl apply"
          # would replace this entry by the first shard's when the port changes. The probes would then always fail.
          ports:
            - {name: tcp, containerPort: {{ .Values.port }}, protocol: TCP}
          # /healthz succeeds during recovery, and ignores the object store and the other nodes. A long recovery or an
          # outage elsewhere therefore never fails a probe that restarts the node.
          startupProbe:
            httpGet: {path: /healthz, port: tcp}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: tcp}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: tcp}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {{- toYaml .Values.resources | nindent 14 }}
            limits: {{- toYaml .Values.resources | nindent 14 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/btrlog}
            {{- range $extraDisks }}
            - {name: data-disk{{ . }}, mountPath: /var/lib/btrlog-{{ . }}}
            {{- end }}
            {{- if not .Values.credentials.insecure }}
            - {name: credentials, mountPath: /etc/btrlog/nodes, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- if not .Values.credentials.insecure }}
        # The pods of a StatefulSet share one template, so each mounts the Secrets of all. A subPath would hide the
        # others, but Kubernetes never updates it, and the node would miss its renewed certificate. The Secrets are
        # optional so that a missing one stops only its own node.
        - name: credentials
          projected:
            defaultMode: 0440
            sources:
              {{- range $i := until (int $zone.replicas) }}
              - secret:
                  name: {{ $name }}-{{ $i }}{{ $.Values.credentials.secretSuffix }}
                  optional: true
                  items:
                    {{- range $.Values.credentials.files }}
                    - {key: {{ quote . }}, path: "{{ $name }}-{{ $i }}/{{ . }}"}
                    {{- end }}
              {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  # Kubernetes keeps these claims when a pod, a zone or the whole release is removed.
  volumeClaimTemplates:
    {{- range prepend $extraDisks 0 }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data{{ if . }}-disk{{ . }}{{ end }}
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: {{ $.Values.storage.className | quote }}
        resources:
          requests:
            storage: {{ include "btrlog.quantity" $.Values.storage.size | quote }}
    {{- end }}
{{- end }}
{{- end }}
