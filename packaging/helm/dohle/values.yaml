# docs/kubernetes.md explains these values, and the folder `examples` has sets of them.

# Required, and fixed for the life of the cluster. `dohle storage random-uuid` makes one.
clusterId: ""

# Replaces the start of all names, which is the name of the release with "-dohle", unless that contains "dohle" already.
# Never change it after the installation: Helm would replace the nodes by empty ones, because the claims have other names.
fullnameOverride: ""
clusterDomain: cluster.local

# For disaster recovery. The pods of the nodes start without a server, so that `kubectl exec` can run `dohle recover` on their volumes.
hold: false

image:
  repository: dohle
  # The default is the chart's appVersion.
  tag: ""
  # sha256:..., which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Each pool with replicas is a StatefulSet. The id of a node is the pool's idOffset plus the ordinal of its pod. You may add pools.
# A pool may set `rack`, and any key of `nodes` for itself. Its `roles` and `idOffset` cannot change.
pools:
  combined:
    roles: [broker, controller]
    idOffset: 0
    replicas: 3
  controller:
    roles: [controller]
    idOffset: 100
    replicas: 0
  broker:
    roles: [broker]
    idOffset: 200
    replicas: 0

# What applies to the pods of all pools. Maps of a pool are merged into these, and its lists replace them.
nodes:
  # Properties of the nodes. Those that the chart derives from other values are refused here.
  config:
    default.replication.factor: 3
    # A new cluster stores this. Later, change it with kafka-configs first, or the upgrade is refused.
    min.insync.replicas: 2
    # For the probes and Prometheus. Keep the port. If your pods have IPv6 addresses, set "[::]:9404". Other pods get the metrics only
    # with monitoring.podMonitor or networkPolicy.monitoringFrom, or if you set monitoring.metrics.local.only to false here.
    monitoring.listener: 0.0.0.0:9404
    # A killed pod refuses no connections, so only the end of its session reveals its death.
    broker.session.timeout.ms: 2000
    broker.heartbeat.interval.ms: 250
    # For the same reason, only a timeout ends a fetch from the former address of a pod, or an attempt to connect to it.
    replica.socket.timeout.ms: 5000
    socket.connection.setup.timeout.ms: 2000
    socket.connection.setup.timeout.max.ms: 5000
    # Network volumes can stall for longer than a session, which is the default of this limit.
    log.dir.stall.timeout.ms: 30000
    # The volumes of the controllers may take minutes to attach.
    initial.broker.registration.timeout.ms: 900000
    # How long a pod that is told to stop waits until the others can do without it. The grace period follows this value.
    safe.shutdown.timeout.ms: 300000
    # The controller fills new brokers, and replaces one that stays away.
    auto.balance.enable: true
  # Kubernetes refuses any later change of these three.
  storage:
    size: 20Gi
    # The default is the cluster's default class.
    className: ""
    # The number of claims of each pod. Each is one log directory.
    disks: 1
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    # The node derives its budgets from this limit. The page cache counts against it, too.
    limits:
      memory: 1Gi
  # Without a `rack` of the pool, broker.rack is this label of the pod. Kubernetes 1.35 copies the zone there. Empty means no racks.
  rackLabel: topology.kubernetes.io/zone
  # Without any, the pods of a pool must spread evenly over hosts, and prefer to spread over zones.
  topologySpreadConstraints: []
  nodeSelector: {}
  affinity: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  # More variables and volumes, as in a container and its pod.
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  # Names of Secrets with more passwords. A property refers to one as ${dir:/etc/dohle/secrets/NAME:KEY},
  # and a JAAS line as ${jaas:/etc/dohle/secrets/NAME:KEY}.
  secrets: []

# A bucket turns on tiered storage, for the topics that set remote.storage.enable.
bucket:
  # The settings in docs/buckets.md, without rsm.config. in front.
  config: {}
  # A Secret whose `key` has the store's file of credentials. A web identity needs `serviceAccount` instead.
  existingSecret: ""
  key: credentials

# The account of the nodes, the console and the registry. The default is that of the namespace.
serviceAccount:
  # With `create`, the default is the start of all names.
  name: ""
  create: false
  annotations: {}
  # Dohle needs no token, but an injected sidecar may.
  automountToken: false

# For all pods, also those of the Jobs. On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# All nodes share one certificate, for server and client use. Set either existingSecret or certManager.enabled.
tls:
  # A Secret with tls.crt, tls.key and ca.crt.
  existingSecret: ""
  # The common name in the certificate. It is the principal of the nodes, and a super user. The default is the start of all names.
  commonName: ""
  certManager:
    enabled: false
    # An issuer that fills in ca.crt, such as {name: kafka-ca, kind: Issuer}. Without one, the chart makes a CA for this release.
    issuerRef: {}
    duration: 2160h
    # Names besides those of the pods, the Services and `external`.
    dnsNames: []
    ipAddresses: []

clients:
  # `password` is SCRAM-SHA-512 over TLS, and `sasl` has the mechanisms below instead. With `certificate`, the common name in a
  # client's certificate is its principal. If the subject has several common names, or none, the whole subject is.
  authentication: password
  sasl:
    # Any of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER and GSSAPI.
    mechanisms: []
    plain:
      # The users besides the administrator. The Secret has a key for each, with a password that a pod reads when it starts.
      users: []
      existingSecret: ""
    oauth:
      jwksUrl: ""
      issuer: ""
      # Several are separated by commas.
      audience: ""
      # The path of a PEM file with the provider's CA, unless that is a public one. `nodes.secrets` or `nodes.volumes` can mount it.
      trustStore: ""
    kerberos:
      # A Secret with krb5.conf and keytab. The keytab has SERVICE/HOST for every host name that clients connect to.
      existingSecret: ""
      serviceName: kafka
  # The first user, who is a super user. It needs a password or a certificate.
  admin:
    name: admin
    # Required for SCRAM and PLAIN: a Secret with the password.
    existingSecret: ""
    key: password
  # More super users, by name. A token or ticket for the administrator, tls.commonName or registry.user logs in only if the name is here.
  superUsers: []

# Access from outside of Kubernetes, through one Service for each broker and one for the first connection.
external:
  # NodePort, LoadBalancer or TLSRoute. Empty means no access.
  type: ""
  # The address that a broker advertises. Both are templates, in which .id, .ordinal, .pool and .pod describe the broker.
  # With NodePort, the port is also the node port, and an empty host means the address of the pod's Kubernetes node.
  host: ""
  port: 9095
  # Annotations of each broker's Service. The values are templates, too, which also know .host.
  annotations: {}
  bootstrap:
    # For the certificate and the TLSRoute.
    host: ""
    # With NodePort, Kubernetes chooses one unless it is set.
    nodePort: null
    annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  tlsRoute:
    # Before Gateway API 1.5, it is gateway.networking.k8s.io/v1alpha2.
    apiVersion: gateway.networking.k8s.io/v1
    # Gateways with a TLS listener in the mode Passthrough.
    parentRefs: []

# The web console, in a pod of its own. Viewers log in as the users of the cluster.
console:
  enabled: false
  # Its properties. With console.proxy.url or console.ssl.keystore.location, it gets a Service. Otherwise, only `kubectl port-forward`
  # reaches it.
  config: {}
  # Required if clients have certificates: a Secret with tls.crt and tls.key. Viewers then act as its holder, and need the token
  # in the console's log.
  existingSecret: ""
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    limits:
      memory: 1Gi
  # These are like those of `nodes`.
  nodeSelector: {}
  tolerations: []
  podLabels: {}
  podAnnotations: {}
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  secrets: []

# The schema registry, in pods of its own, at port 8081 of a Service. Callers log in as the users of the cluster.
registry:
  enabled: false
  replicas: 2
  # Its properties. If clients have certificates, callers cannot log in, so registry.anonymous.access must be `read`
  # or `write`.
  config: {}
  # Its own account, which you create. The Secret is required, and its `key` has the password of `user`. If clients
  # have certificates, it has tls.crt and tls.key instead.
  user: registry
  existingSecret: ""
  key: password
  # For HTTPS: a Secret with tls.crt and tls.key for the name of the Service. It is required if callers log in, unless `config` has
  # registry.proxy.url or registry.allow.plaintext.
  tlsSecret: ""
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    # Each pod has all schemas in memory.
    limits:
      memory: 1Gi
  # These are like those of `nodes`.
  nodeSelector: {}
  tolerations: []
  podLabels: {}
  podAnnotations: {}
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  secrets: []

# Only the pods of the release reach the ports between nodes. The lists have peers, as in the `from` of a NetworkPolicy.
networkPolicy:
  enabled: true
  # Empty means everyone.
  clientsFrom: []
  # Empty means the same as clientsFrom. The console is added.
  registryFrom: []
  # Empty means nobody.
  monitoringFrom: []
  consoleFrom: []

# The Jobs that run before and after upgrades and rollbacks, and the pod of `helm test`.
jobs:
  # Ends a Job that takes longer. Give Helm a --timeout that is at least as long as the drain takes.
  timeoutSeconds: 21600
  # More options for `dohle drain`.
  drainOptions: []
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 512Mi
  nodeSelector: {}
  tolerations: []
  podLabels: {}
  podAnnotations: {}
  # An existing account. The default is serviceAccount.name, unless the chart creates that, because a Job may run before it does.
  serviceAccountName: ""

monitoring:
  # These two need the Prometheus operator. The labels are those by which your Prometheus selects them.
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}
  rules:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
