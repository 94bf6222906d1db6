image:
  # Required. The repository that you pushed the image to.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

auth:
  # The name of the administrator.
  user: admin
  # Required. A Secret whose key password-hash contains the output of `courant user hash`.
  # Each of its keys is mounted as a file in /etc/courant-secrets.
  existingSecret: ""

cluster:
  # With 1, the broker is standalone. Use 3 to tolerate the loss of one pod, or 5 for two. Read
  # docs/operations/containers.md before you change this value in an existing release.
  nodes: 1
  # The number of shards over which queues are spread, from 1 to 16, and the number of pods that
  # store each shard, 3 or 5. Shard 0 is on every pod. The replicas cannot change later. To add
  # shards, run `courant cluster shards` first, and then raise the number here.
  shards: 1
  replicas: 3
  # Required for a cluster. A Secret whose key secret contains the output of
  # `courant cluster secret`.
  existingSecret: ""

tls:
  # A Secret of type kubernetes.io/tls. Clients can then use TLS on every port, and the Service also
  # has the ports 5671 (AMQP) and 8883 (MQTT). A renewed certificate needs no restart.
  existingSecret: ""

# The host of every listener that has no address in config. The default accepts IPv4 and IPv6.
# Use 0.0.0.0 if the kernel of your nodes has no IPv6 support.
listenHost: "[::]"

# Broker options, as in a configuration file. Users and roles are added to those of the chart, and the
# chart sets data and drain itself. Container ports, Service ports and probes follow the listener
# addresses, for example http: {address: "[::]:8080"} or mqtt: {address: "off"}.
config:
  log:
    format: json

# How long a shutdown waits for consumers. The pod's grace period is 20 seconds longer.
drainSeconds: 10

service:
  type: ClusterIP
  annotations: {}

persistence:
  size: 8Gi
  # Defaults to the cluster's default storage class.
  storageClass: ""

resources:
  requests:
    cpu: 100m
    memory: 1Gi
  limits:
    memory: 1Gi

serviceMonitor:
  # Adds the user prometheus, who has read-only access. The Secret then needs the keys metrics-token
  # and metrics-token-hash, from `courant user token`.
  enabled: false
  interval: 30s
  labels: {}
  # The ServiceMonitor's tlsConfig, with ca and serverName. If it is set, Prometheus uses TLS.
  tlsConfig: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# The broker needs its token only to fetch the keys for the JWTs of Kubernetes service accounts.
automountServiceAccountToken: false

podAnnotations: {}
nodeSelector: {}
tolerations: []
# If this is empty, the pods of a cluster prefer separate Kubernetes nodes.
affinity: {}
