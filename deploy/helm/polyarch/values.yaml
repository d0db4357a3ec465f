# docs/deployment/kubernetes.md is the manual.

image:
  # Required: the image of deploy/Dockerfile. The chart of a release on GitHub names the published image.
  repository: ""
  # Default: the chart's appVersion. Quote a tag such as "1.10", which YAML reads as a number.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes in this release. Each needs its certificate in the Secret.
replicas: 3

# The Secret with ca.pem, node-*, gateway.* and admin-password of `polyarch certs cluster`. Default: RELEASE-certs.
# A node gets only the files that its settings name under /etc/polyarch/certs.
certificatesSecret: ""

admin:
  # The Deployment RELEASE-admin, in which `kubectl exec` runs the administrator's commands.
  enabled: true
  # The Secret with ca.pem and client-CLIENT.*, for that pod and the backup job. Default: certificatesSecret.
  secret: ""
  client: admin
  resources: {}

# Settings of the nodes, as environment variables. They replace those that the chart sets. For example:
#   POLYARCH_STORAGE_STATE_CACHE_MIB: 512
#   POLYARCH_HTTP_ALLOWED_ORIGINS: [https://app.example.com]
settings: {}

# The Service through which applications reach the gateways of all ready nodes.
service:
  type: ClusterIP
  # ClientIP keeps a client at one node, where its console login is valid and it reads its own writes immediately.
  # Set None for a load balancer that rejects ClientIP, such as AWS's built-in one.
  sessionAffinity: ClientIP
  annotations: {}

# Whether a pod without a quorum is unready, and so leaves the Service. For clusters with only certified data.
readyNeedsQuorum: false

# The image stores a new volume's state in fjall. An existing volume keeps its backend.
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
  # The number of incremental backups after each full one.
  increments: 0
  # Required with increments: a small PersistentVolumeClaim, which keeps the position of the last uploaded backup.
  positionClaim: ""
  # Uploads a backup even if it omits a placement, or comes from a node that is cut off. Otherwise the job fails.
  allowPartial: false
  # The time after which a backup and its upload fail.
  deadlineSeconds: 21600
  # The volume for the archive, which needs twice the size of a backup. Default: an emptyDir.
  volume: {}
  # The resources of the container that writes the archive.
  resources: {}
  # The container that uploads the file $BACKUP_FILE. It needs `image` and `command`, and can have other fields.
  # The file $BACKUP_NAME_FILE contains a name that sorts each increment after its full backup.
  upload: {}

# Starts the pods without their nodes, for `polyarch restore`, `repair` and `verify`.
maintenance: false

# An existing service account, for all pods. Its token is not mounted.
serviceAccountName: ""
# For all pods.
podLabels: {}
# For the pods of the nodes.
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
