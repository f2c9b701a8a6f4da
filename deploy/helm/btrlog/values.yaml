# docs/KUBERNETES.md explains these values. You must set store, image.repository, storage.className and zones.

# The cluster's object store, such as s3://bucket/prefix?region=eu-west-1.
store: ""

image:
  repository: ""
  # The default tag is the chart's version. A digest takes precedence over the tag.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Each node claims one volume for each disk. Kubernetes does not allow changing disks, className or size later.
storage:
  # Set shards to a multiple of this number.
  disks: 1
  # A class of local disks with volumeBindingMode: WaitForFirstConsumer.
  className: ""
  size: 100Gi
  # The node's --disk-budget, such as 90GiB. Set it if the volume shares its file system with others.
  budget: ""

# Each entry becomes a StatefulSet with the pods RELEASE-NAME-0, RELEASE-NAME-1, and so on. "zone" is the value of
# zoneLabel on the entry's machines, and the nodes' --zone. For example:
#   - {name: a, zone: eu-west-1a, replicas: 1}
zones: []
zoneLabel: topology.kubernetes.io/zone

# An upgrade may remove only the pods listed here. List a pod after "btrlog cluster drain" has emptied it.
drained: []

credentials:
  # Each node has a Secret. Its name is the pod's name plus this suffix.
  secretSuffix: -credentials
  # The keys that are mounted, if the Secret has them.
  files: [ca.crt, tls.crt, tls.key, token.pub, issuers.json, discovery.json, kubernetes.jwks]
  # Run without credentials. Whoever reaches a pod can then read, change and delete every log.
  insecure: false

# A pod for "kubectl exec deploy/RELEASE-admin -- btrlog ...", and for the dashboard. It needs a client's certificate in
# a Secret, whose name is RELEASE-admin plus credentials.secretSuffix.
admin:
  enabled: false

# Gateways for Kafka's clients. They share a Secret, whose name is RELEASE-kafka plus credentials.secretSuffix.
kafka:
  replicas: 0
  # More flags of "btrlog kafka", such as --partitions=6.
  extraArgs: []
  # Requests, without limits.
  resources: {cpu: 500m, memory: 1Gi}

# Mirrors, which copy the logs of other clusters into this one. Each entry becomes the Deployment RELEASE-mirror-NAME.
# It needs the first three of these keys:
#   - name: from-east              # names the mirror's own log in this cluster, and the mirror in alerts
#     sourceNodes: [east-1:4460]
#     sourceSecret: east-reader    # credentials for the source; "" if it needs none
#     secret: west-mirror          # for this cluster; by default RELEASE-mirror-NAME plus credentials.secretSuffix
#     logs: [shop, kafka-*]        # names and patterns; by default all logs
#     delay: 6h                    # how long trims and deletions wait
#     replicas: 2                  # one pod copies, and the others stand by
#     resources: {cpu: 250m, memory: 512Mi}  # requests, without limits
#     extraArgs: [--interval=1s]   # more flags of "btrlog mirror run"
mirror: []

# The name of a Secret whose keys become environment variables, such as AWS_SECRET_ACCESS_KEY.
storeSecret: ""

# The TCP port, and the first of the shards' UDP ports. Do not change it while clients run: an upgrade changes the
# NetworkPolicy at once, but the nodes keep the old port until they restart.
port: 4460
shards: 1
# How many UDP ports the NetworkPolicy opens. It must cover every shard that a node has ever had.
udpPorts: 16
# The node's --replace-after, such as 30m; -1s means never. If it is empty, the node's default applies.
replaceAfter: ""
# The node's --accept-unsafe, for a trial: any of one-machine, tmpfs, nobarrier, nfs and minio.
acceptUnsafe: []
# More flags of "btrlog node", such as --compress=zstd.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# These are both requests and limits, which gives the pods the Guaranteed class. With whole CPUs and the kubelet's
# static CPU manager, a node has its cores to itself.
resources:
  cpu: 2
  memory: 1Gi

# This avoids the pod network. It needs the Pod Security level "privileged", and most network plugins then ignore the
# NetworkPolicy.
hostNetwork: false

networkPolicy:
  enabled: true
  # Who may reach the nodes, besides the nodes themselves. The default is every pod of the namespace.
  from:
    - podSelector: {}

serviceAccount:
  # For workload identity, such as eks.amazonaws.com/role-arn. With azure.workload.identity/client-id, the pods also get
  # the label azure.workload.identity/use.
  annotations: {}

# A PodMonitor for the Prometheus Operator. It needs a certificate that allows "monitor" in a Secret, whose name is
# RELEASE-monitor plus credentials.secretSuffix. networkPolicy.from must admit Prometheus. Mirrors get a second one.
podMonitor:
  enabled: false
  # The labels that Prometheus' podMonitorSelector asks for.
  labels: {}

# When a drain may evict a pod that is not ready, from Kubernetes 1.27 on. IfHealthyBudget allows it if all other pods
# are ready. With AlwaysAllow, broken pods never block a drain. But a node with a full disk is not ready either, and
# still serves reads and takeovers; a drain could then evict all such nodes at once.
unhealthyPodEvictionPolicy: IfHealthyBudget

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# An autoscaler that removes a machine also destroys its local disk.
podAnnotations:
  cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
  karpenter.sh/do-not-disrupt: "true"
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# Volumes for databases, whose files are logs. integrations/csi/README.md is the guide.
csi:
  enabled: false
  # The driver's pods are privileged, so they get a namespace of their own. The default is NAMESPACE-csi.
  namespace: ""
  # Two releases in one Kubernetes cluster need different names, here and in classes.
  driverName: csi.btrlog.io
  # Each entry becomes a StorageClass and a VolumeSnapshotClass. "secret" names the tenant's Secret in the driver's
  # namespace; ${pvc.namespace} in it stands for the claim's namespace. An entry may also have a reclaimPolicy, and the
  # parameters survive, keepFor, encrypted, syncWrites and pageCache.
  classes:
    - {name: btrlog, secret: btrlog-volumes}
  # With a duration such as 30s, the driver deletes the pods of an unreachable machine by force, once all their volumes
  # have been silent for that long. Without one, a StatefulSet's pod stays until somebody deletes it.
  failoverAfter: ""
  cache:
    # A directory of each machine, best on a local SSD.
    path: /var/lib/btrlog-csi
    # The limit for each volume.
    size: 4GiB
    # The caches leave this percentage of their disk free. Keep it above the kubelet's limit for evictions.
    keepFree: 20
  # The requests of each volume's daemon. It has no limits, because its death would restart the database.
  resources: {cpu: 10m, memory: 256Mi}
  # The machines on which pods can use volumes.
  nodeSelector: {}
  kubeletDir: /var/lib/kubelet
  sidecars:
    provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
    resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
    snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
    registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.18.0
