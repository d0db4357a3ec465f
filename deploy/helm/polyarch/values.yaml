# docs/deployment/kubernetes.md is the manual.

image:
  # Required: where you pushed the image of deploy/Dockerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes in this release. Each needs its certificate in the Secret.
replicas: 3

# The Secret with the files of `polyarch certs cluster`, without ca.key. Default: RELEASE-certs.
certificatesSecret: ""

# Settings of the nodes, as environment variables. They replace those that the chart sets. For example:
#   POLYARCH_STORAGE_STATE_BACKEND: fjall
#   POLYARCH_HTTP_ALLOWED_ORIGINS: [https://app.example.com]
settings: {}

# The Service through which applications reach the gateways of all ready nodes.
service:
  type: ClusterIP
  annotations: {}

storage:
  size: 10Gi
  # Default: the cluster's default class.
  className: ""

resources:
  requests: {cpu: 500m, memory: 1Gi}

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

region:
  # The server id of pod 0. Only the release with server 1 creates the cluster; the others join it.
  firstServerId: 1
  # All members reach a pod of this release at POD.DOMAIN, UDP port 7400. Default: the domain of the headless Service.
  domain: ""
  # HOST:PORT of nodes in other regions.
  peers: []
  # A Service of the type LoadBalancer for each pod, with the annotation from which ExternalDNS creates POD.DOMAIN.
  loadBalancers:
    enabled: false
    annotations: {}
    sourceRanges: []

backup:
  enabled: false
  schedule: "17 3 * * *"
  # The time after which a backup and its upload fail.
  deadlineSeconds: 21600
  # The volume for the archive, which needs twice the size of a backup. Default: an emptyDir.
  volume: {}
  # The container that uploads the file $BACKUP_FILE. It needs `image` and `command`, and can have any other field.
  upload: {}

# Starts the pods without their nodes, for `polyarch restore`, `repair` and `verify`.
maintenance: false

podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Default: prefer a different machine for each pod.
affinity: {}
# Default: prefer to spread the pods over zones.
topologySpreadConstraints: []

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
