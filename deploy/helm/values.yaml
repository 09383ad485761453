# docs/kubernetes.md explains these values.

# Required: an image built from deploy/container/Containerfile, with its tag.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

clusterName: DefaultCluster

# Broker groups of three members each. The name is the brokerName and cannot be changed.
groups:
  - name: broker-a
    # With external.type=NodePort: the port of the leader endpoint. The group uses ports from
    # nodePort - 2 to nodePort + 9.
    # nodePort: 30910
    # Config keys of this group, and of single members.
    # config: {fileReservedTime: 24}
    # memberConfig: {n1: {seedRateMax: 52428800}}
    # With region.peer: forms this group, which is new. Remove it once the group runs.
    # bootstrap: true

broker:
  # Keys of the config file, for all groups.
  config:
    # Probes and Prometheus connect to the pod's address. Use "::" in an IPv6 cluster.
    metricsPromExporterHost: 0.0.0.0
    # Adds RocketMQ's rocketmq_* metrics.
    # metricsExporterType: PROM
  storage:
    size: 50Gi
    # Empty: the cluster's default class.
    className: ""
  # No CPU limit: a throttled leader misses heartbeats, which causes elections.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
  env: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# There are always three nameservers.
namesrv:
  config:
    metricsPromExporterHost: 0.0.0.0
    # A restarted nameserver serves no routes until the brokers have registered again. Clients
    # keep their routes meanwhile, and the pod is not ready.
    needWaitForService: true
    waitSecondsForService: 10
  storage:
    size: 1Gi
    className: ""
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  env: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# Whether the three pods of a group, and the nameservers, must run on different nodes and in
# different zones: required or preferred.
spread:
  nodes: required
  zones: preferred

# Each leader takes the pod of a lost node out of its Services: see "Lost nodes" in
# docs/kubernetes.md.
withdrawal:
  enabled: false
  # Creating the Role needs the right that it grants: get and patch on pods/status.
  createRole: true

# HAProxy on every node, which also closes the open connections to a lost node.
nodeProxy:
  # An image with HAProxy 2.6 or later. Empty: no proxy.
  image: ""
  # false: the proxies run, but get no connections. Use it for one upgrade when you add them to a
  # running release, or remove them.
  inService: true
  resources:
    requests: {cpu: 50m, memory: 64Mi}
  priorityClassName: ""
  # Every node with clients needs a proxy, and `helm upgrade --wait` waits for all of them.
  tolerations: [{operator: Exists}]
  # Virtual nodes run no DaemonSet.
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions:
              - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
              - {key: type, operator: NotIn, values: [virtual-kubelet]}

# Who may connect to the pods. The lists have the form of a NetworkPolicy's `from`.
networkPolicy:
  enabled: false
  # Besides the release's own pods. Empty: everyone.
  clients: []
  metrics: []
  # Besides the group's own members: backups and another region. Empty: nobody.
  raft: []

# Access from outside the cluster. Without `security`, restrict who reaches these ports.
external:
  # None, NodePort or LoadBalancer.
  type: None
  # Gives clients in the cluster the Services' addresses instead of the external ones.
  internalRoutes: false
  # Cluster: brokers see a node's address instead of the client's, so rules by address do not work.
  # Local: they see the client's, but a node passes connections only to its own pods.
  trafficPolicy: Cluster
  # NodePort: the name or address at which clients reach the nodes, the nameservers' port, and the
  # port for 5.x SDKs.
  host: ""
  namesrvNodePort: 30876
  grpcNodePort: 30081
  # LoadBalancer: each Service is advertised as SERVICE.DOMAIN and annotated for ExternalDNS.
  domain: ""
  sourceRanges: []
  annotations: {}

# One release per region: see "Standby region" in docs/kubernetes.md.
region:
  # The members' regionId.
  name: ""
  # false: this release founded the groups, and has n0 to n2. true: it has n3 to n5. It does not say
  # which region is the primary, and never changes.
  join: false
  # With multi-cluster DNS: both regions reach this release's Services as SERVICE.DOMAIN. Empty: the
  # peer uses the load balancers of `external`, which then include the Raft port.
  domain: ""
  # The other region. It needs security.raftTls in mode enforcing.
  peer:
    # Its region.domain, or else its external.domain.
    domain: ""
    # Empty: the same name as this release.
    release: ""

# Each part is turned on by naming an existing Secret. For a running release, see "Securing a running
# release" in docs/kubernetes.md.
security:
  # TLS on the client ports of brokers and nameservers.
  tls:
    # Keys: tls.crt, tls.key, ca.crt.
    secret: ""
    # permissive: accept TLS and plaintext. preferred: brokers and mqadmin also connect with TLS.
    # enforcing: accept only TLS, which the Go and Python remoting clients do not support.
    mode: preferred
  # Mutual TLS between members. Use a CA that issues nothing else.
  raftTls:
    # Keys: tls.crt, tls.key, ca.crt.
    secret: ""
    # permissive, preferred or enforcing.
    mode: enforcing
  access:
    # Keys: broker.conf, with initAuthenticationUser and innerClientAuthenticationCredentials; and
    # tools.yml, with the admin that probes and tests sign as.
    credentialsSecret: ""
    # Key: plain_acl.yml, with accounts of ACL 1.0.
    aclSecret: ""
    # Key: namesrv_acl.yml, with the accounts that may register brokers and change the nameservers.
    namesrvAclSecret: ""
    # enforce, or audit: log what would be rejected, and allow it.
    mode: enforce

# History and continuous backup in a bucket: see docs/archive.md. Its other keys, such as
# tieredStoreFileReservedTime and backupWindowHours, go into broker.config.
archive:
  # s3://BUCKET/PREFIX or oss://BUCKET/PREFIX. All groups can share it.
  url: ""
  # Empty: AWS, which needs the region.
  endpoint: ""
  region: ""
  # Keys: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and perhaps AWS_SESSION_TOKEN. Running members
  # pick up a change.
  secret: ""
  # Instead of `secret`: webIdentity (IRSA), container (EKS Pod Identity) or instance.
  auth: ""
  # An existing ServiceAccount for the brokers, which the first two need.
  serviceAccountName: ""
  # Key: ca.crt, for an endpoint with a private CA.
  caSecret: ""

# The web console. Without `hosts`, only `kubectl port-forward` reaches it.
console:
  enabled: false
  readOnly: false
  # The names by which browsers reach it, such as that of an Ingress. They add a Service.
  hosts: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}

metrics:
  # A PodMonitor for the Prometheus operator, instead of prometheus.io annotations.
  podMonitor: false
  podMonitorLabels: {}

# 900 is the image's user. On OpenShift, set the three IDs to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 900
  runAsGroup: 900
  fsGroup: 900
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# Upgrade even if that stops a second member of a group, and with it the group.
allowDegradedUpgrade: false
