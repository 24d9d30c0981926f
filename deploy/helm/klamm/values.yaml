# docs/guide/kubernetes.md explains how to use these values.

image:
  repository: klamm
  # Empty for the chart's appVersion. Give each image a new tag: Kubernetes does not notice that a tag has moved.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets for a private registry.
  pullSecrets: []

# The number of nodes. Before you lower it, run `klamm cluster remove` for the highest node ids.
brokers: 3
# The first 1, 3 or 5 nodes form the controller quorum. Do not change this value after the installation.
controllers: 3

# Kubernetes does not allow changes to these values after the installation.
storage:
  # The number of volumes of each node, each of this size. A failed volume affects only its own replicas, except for the
  # first one, which holds the metadata.
  disks: 1
  size: 100Gi
  # Empty for the default storage class.
  className: ""
  # A further volume for each node's journal, which about doubles the throughput of small batches on a saturated disk.
  journal:
    # Empty for no such volume. 1Gi per disk suffices, unless the volume's speed depends on its size.
    size: ""
    # Empty for the class of the other volumes.
    className: ""

# An existing S3 bucket, for tiered storage and backups.
bucket:
  # s3://BUCKET/PREFIX. Empty for no bucket.
  url: ""
  # Empty for Amazon S3.
  endpoint: ""
  region: ""
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""
  # Instead of secretName: web-identity or container for a role of the service account, instance for the machine's role,
  # or file for settings.bucket_credentials_file.
  credentials: ""

# An existing service account, such as one with a role for the bucket. Empty for the namespace's default.
serviceAccountName: ""

# A node sizes its buffers from the memory limit.
# Avoid a CPU limit: a throttled node looks dead to the others.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

racks:
  # Spread the pods evenly across zones, and use each pod's zone as its rack.
  enabled: false
  # Kubernetes 1.35 and later copy this label from the Kubernetes node to the pod.
  podLabel: topology.kubernetes.io/zone

tls:
  # A Secret with ca.pem, and node-ID.pem for each node. It enables TLS on all ports.
  secretName: ""
  # Instead of secretName: each node has a Secret PREFIX-ID with tls.crt, tls.key and ca.crt, as cert-manager writes them.
  secretPrefix: ""
  # Has cert-manager issue those Secrets, for example {name: klamm-ca, kind: Issuer}.
  issuerRef: {}

auth:
  # A Secret whose key `users` holds NAME=PASSWORD;NAME=PASSWORD. It enables logins on all client ports, and requires TLS.
  secretName: ""
  mechanisms: [SCRAM-SHA-256, SCRAM-SHA-512]
  # Whether ACLs are enforced: "on", "report" or "off".
  authorization: "on"
  superUsers: ["User:admin"]

# A listener for clients outside Kubernetes, with a LoadBalancer Service for each broker.
external:
  enabled: false
  # Each broker advertises POD.DOMAIN, which must resolve to the broker's Service.
  domain: ""
  port: 9094
  annotations: {}
  # The networks that may connect. Empty for all networks.
  sourceRanges: []
  # Allow the listener without logins.
  allowAnonymous: false

# Requires the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

disruptionBudget:
  enabled: true

# What keeps a rollout from stopping a pod while another pod is down:
#   policy  an admission policy holds every rollout. It needs cluster-wide rights; before Kubernetes 1.30, this acts as check.
#   check   `helm upgrade` refuses to start.
#   none    nothing.
rolloutGuard: policy
# How long a rollout waits after each pod. It must exceed the time for which your clients and DNS servers cache addresses.
minReadySeconds: 35
clusterDomain: cluster.local

# Allow at most one pod on each Kubernetes node.
antiAffinity: true
nodeSelector: {}
tolerations: []
podAnnotations: {}

# Further volumes and their mounts, in Kubernetes' syntax. The names data, data-N, tls and auth are taken.
extraVolumes: []
extraVolumeMounts: []

# Further node settings, as listed in docs/reference/settings.md.
settings:
  log_format: json
