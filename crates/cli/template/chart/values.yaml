# The defaults of the chart. Coracle's docs/operating/kubernetes.md has examples.

# The image with your program as its entry point, and with `coracle` and `sh`. Required.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The number of members, from 1 to 9. `helm upgrade` adds or removes members.
replicas: 3
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Whether status pages and gateways listen on IPv6. Pods that have only IPv6 need this.
ipv6: false

keys:
  # The key files by name. `coracle keys helm` writes this value to keys/helm.yaml.
  files: {}
  # Whether you create the Secrets RELEASE-member-keys and RELEASE-keys yourself.
  existing: false

member:
  # Replaces the entry point. For the image of the program `coracle`, give [coracle, node].
  command: []
  # Keys of a node's configuration file, except those for its directory, id, hosts, ports and key.
  configuration:
    snapshot_interval: 1h
    snapshot_log_length: 1g
    keep_snapshots: 3
  # The table [properties] of that file.
  properties:
    coracle.monitor.event.format: json
  # A request. There is no limit, because a CPU quota delays heartbeats.
  cpu: "2"
  # The pod's request and limit are the sum of these two, because /dev/shm counts against them.
  memoryMiB: 1536
  sharedMemoryMiB: 512
  # Kubernetes refuses a later change of these two.
  storage: 20Gi
  storageClass: ""
  # Whether each member needs a node of its own.
  onePerNode: true
  # With DoNotSchedule, a member waits rather than crowd a zone, and each node needs a zone.
  zoneSpread: ScheduleAnyway
  env: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""

# The job that lets an upgrade or a rollback replace pods that are not ready. It needs a Role, with
# which it may read and delete the pods of members and backup. Its pod has the values of `resize`.
rollout:
  enabled: true

# The jobs that add and remove members.
resize:
  # How long each of seven attempts waits for new members to start and catch up.
  growSeconds: 600
  # How long each of two attempts to remove members takes at most. Helm's --timeout must cover both.
  shrinkSeconds: 120
  cpu: 100m
  memoryMiB: 256
  sharedMemoryMiB: 128
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []

gateway:
  enabled: false
  replicas: 2
  # A Secret whose entry `tokens` has a line `NAME TOKEN` for each caller.
  tokenSecret: ""
  # A Secret of the type kubernetes.io/tls. Without it, the gateway serves plain HTTP.
  tlsSecret: ""
  # Further flags of `coracle gateway`, such as --jwt-issuer=URL or --anonymous.
  args: []
  serviceType: ClusterIP
  serviceAnnotations: {}
  cpu: 500m
  memoryMiB: 1024
  sharedMemoryMiB: 512
  env: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""

# A pod that keeps a copy of log, snapshots and feed on a volume of its own.
backup:
  enabled: false
  # The period that the volume keeps restorable, such as 30d, or all. If it is empty, the last
  # choice applies, and 7d on a new volume.
  keep: ""
  # How many snapshots the volume keeps, in place of a period. With 0, it keeps all.
  keepSnapshots: null
  s3:
    # With s3://BUCKET/PREFIX, the pod also uploads its copy.
    to: ""
    endpoint: ""
    region: ""
    # How long the store keeps backups, such as 30d, or all. The default is as for the volume.
    keep: ""
    # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For a web identity, leave it
    # empty and set serviceAccountName.
    credentialsSecret: ""
  # Further flags of `coracle backup`.
  args: []
  cpu: 250m
  memoryMiB: 512
  sharedMemoryMiB: 512
  storage: 40Gi
  storageClass: ""
  env: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""

# PodMonitors and a PrometheusRule. They need the Prometheus Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects these objects.
  labels: {}
  interval: 10s
  alerts: true
  # Names of alerts to leave out.
  disabledAlerts: []
  # Further fields of the gateway's endpoint, such as `authorization` and `tlsConfig`.
  gatewayEndpoint: {}

# Each list has peers of a NetworkPolicy.
networkPolicy:
  enabled: true
  # Who may send to the members, beside the pods of this namespace with RELEASE-client: "true".
  clients: []
  # Who may read status pages and metrics, which have no authentication.
  monitors:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
  # Who may call the gateway. An empty list admits all.
  callers: []

# For all pods. Where the platform assigns user ids, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
