# The manual's page docs/kubernetes.md explains these.

image:
  # The name under which you have pushed the image.
  repository: gramme
  # By default, the chart's release.
  tag: ""
  # Such as sha256:0123...; it takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. The controller moves the data before it removes a pod.
replicas: 3
# How many nodes keep each key, as far as there are so many. The controller raises the number, but never lowers it.
copies: 3

# The name of the StatefulSet and the Service, instead of one from the release's name. It cannot be changed later.
fullnameOverride: ""

# These three go into the generated Secret, so they count only at the first installation.
partitions: 1024
# More names by which clients reach the Service with TLS.
extraHosts: []
clusterDomain: cluster.local
# A Secret from `gramme cluster seed`, instead of a generated one.
existingSecret: ""

# Another certificate for the nodes than the one in that Secret. To change the CA later, stop all nodes first.
certificate:
  # An issuer of cert-manager, such as { name: gramme-ca, kind: Issuer }.
  issuerRef: {}
  # The Secret with tls.crt, tls.key and ca.crt: the one for the issuer to write, or your own.
  secret: ""

storage:
  # It can be raised, if the class allows volumes to grow.
  size: 20Gi
  # By default, the cluster's default class.
  className: ""

resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }

# Node settings by section, as in docs/settings.md. A change restarts the pods one at a time.
settings:
  server:
    # Otherwise a node starts a shard for each core of its machine, whatever CPU it requests.
    shards: 1
    # Kubernetes needs a few seconds to send clients elsewhere.
    drain_seconds: 15
    redis_role: standalone
  tls:
    # `optional` also accepts clients without TLS, whose tokens then cross the network in plaintext.
    clients: required

# As in docs/apply.md, such as `sessions: { mode: lww, ttl: 1h }`.
buckets: {}
# Such as `shop: { rights: ["read:carts"], tokens: [{ secret: shop, key: token }] }`.
users: {}

# A restarted node first gets what it has missed. Only then may the next one stop.
minReadySeconds: 10
# `required` gives each node a machine of its own. Use `preferred` to try the chart on fewer machines.
antiAffinity: required
# For the nodes. A podAntiAffinity here replaces that of antiAffinity.
affinity: {}
priorityClassName: ""
serviceAccountName: ""
podAnnotations: {}
extraVolumes: []
extraVolumeMounts: []

# For all pods.
nodeSelector: {}
tolerations: []
podLabels: {}
# On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7400
  runAsGroup: 7400
  fsGroup: 7400
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

# For all objects.
commonLabels: {}

# The clients' Service. It also takes loadBalancerClass, loadBalancerSourceRanges, externalTrafficPolicy and trafficDistribution.
service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  # Admits only the pods of this namespace that have the label RELEASE-client: "true".
  enabled: true
  # More rules, such as for other namespaces, load balancers and regions.
  ingress: []
  egress: []

backup:
  # s3://BUCKET/PREFIX for a nightly backup; none if empty.
  location: ""
  schedule: "0 3 * * *"
  keep: 30
  restorePoints:
    # Another s3://BUCKET/PREFIX for restore points; none if empty.
    location: ""
    every: 1m
    keepFor: 7d
  # A Secret with GRAMME_TOKEN and the AWS_* variables.
  envSecret: gramme-backup
  # A Secret with the files backup.key and s3-ca.pem.
  filesSecret: gramme-backup-files
  # Stores both kinds of backups without encryption, so that the Secret needs no backup.key.
  unencrypted: false
  # For the role that may use the bucket.
  serviceAccountAnnotations: {}
  resources:
    requests: { cpu: 250m, memory: 1Gi }
    limits: { memory: 1Gi }

monitoring:
  # Adds a ServiceMonitor and the alerts, for the Prometheus Operator.
  enabled: false
  # A Secret whose key `token` is that of a user with the permission `metrics`.
  tokenSecret: ""
  # The labels by which Prometheus selects both.
  labels: {}
