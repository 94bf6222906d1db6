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
  # A Secret of the type kubernetes.io/tls. Clients can then use TLS on the same ports.
  existingSecret: ""

# Options of docs/reference/config.md. Users and roles are added to those of the chart. The chart itself
# sets data, drain and the addresses.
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
