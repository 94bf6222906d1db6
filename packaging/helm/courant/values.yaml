image:
  # Required: where you pushed the image that the Containerfile builds.
  repository: ""
  # Empty: the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

auth:
  # The user who may do everything.
  user: admin
  # Required: a Secret whose key password-hash holds what `courant user hash` printed.
  # Each of its keys is a file in /etc/courant-secrets.
  existingSecret: ""

tls:
  # A Secret of type kubernetes.io/tls. Clients can then use TLS on every port, and the Service also
  # has the ports 5671 (AMQP) and 8883 (MQTT). A renewed certificate needs no restart.
  existingSecret: ""

# The host of every listener that has no address in config. The default accepts IPv4 and IPv6.
# Use 0.0.0.0 if the kernel of your nodes has no IPv6 support.
listenHost: "[::]"

# Broker options (docs/reference/config.md). Users and roles are added to those of the chart, and the
# chart sets data and drain itself. Container ports, Service ports and probes follow the listener
# addresses, for example http: {address: "[::]:8080"} or mqtt: {address: "off"}.
config:
  log:
    format: json

# How long a stop waits for consumers. The pod's grace period is 20 seconds longer.
drainSeconds: 10

service:
  type: ClusterIP
  annotations: {}

persistence:
  size: 8Gi
  # Empty: the default class of the cluster.
  storageClass: ""

resources:
  requests:
    cpu: 100m
    memory: 1Gi
  limits:
    memory: 1Gi

serviceMonitor:
  # Adds the user prometheus, who may only inspect. The Secret then needs the keys metrics-token
  # and metrics-token-hash, from `courant user token`.
  enabled: false
  interval: 30s
  labels: {}
  # As in a ServiceMonitor, with ca and serverName. If it is set, Prometheus asks over TLS.
  tlsConfig: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
