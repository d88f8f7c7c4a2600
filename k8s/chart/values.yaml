# docs/operations/kubernetes.md is the manual. NAME stands for the name of the release.

image:
  # Your own copy: make image HDBCLI=0 IMAGE=YOUR.REGISTRY/service-registry:0.7.0
  repository: service-registry
  # Default: the chart's appVersion.
  tag: ""
  # sha256:...; it replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
# For example [{name: my-login}].
imagePullSecrets: []

# Another NAME for all objects. Never change it later: the volumes are found by it.
fullnameOverride: ""

# The name of this datacenter, such as east or staging: in the console, for Consul's clients and in DNS. Default: dc1.
datacenter: ""

# 3, 5 or 7. An upgrade adds or removes the members. Default: 3, but the default never shrinks a cluster.
replicas: null
# Stops the last one or two of five or seven replicas, so that you can remove them by hand.
stoppedReplicas: 0
# Overrides the refusal of one upgrade. Its message names the value.
upgradeAnyway: ""

# The Deployment NAME-read, which then serves the clients: docs/operations/kubernetes.md#read-replicas.
readReplicas:
  enabled: null
  # 1 to 24. Default: 2. With only one, clients fail when it does.
  replicas: null
  # Adds a HorizontalPodAutoscaler, which keeps between `replicas` and this number. It needs the metrics server.
  maxReplicas: null
  # Overrides fields of `resources` below. The memory limit must not be lower.
  resources: {}
  # A secret to use instead of NAME-read-key. Its key raft.key holds what `registry keygen --read-replicas` prints.
  # With raft.certificates: instead of NAME-raft-read, with tls.crt, tls.key and ca.crt for the DNS name read-replica.service-registry.
  existingSecret: ""

# Turns on tokens, tls and networkPolicy. The `enabled` of each overrides it.
secure: false

tokens:
  enabled: null
  # The [[token]] entries of docs/reference/tokens.md. A change needs no restart. For example:
  #   - {name: shop, service_account: "shop/*", register: ["{name}"], discover: ["*"]}
  #   - {name: jobs, service_account: "*/*", lock: ["{namespace}.*"]}
  #   - {name: patroni, sha256: "2cf2...", write_keys: ["service/pg/*"]}
  #   - {name: staff, issuer: company, group: staff, discover: ["*"]}
  entries: []
  # The [[issuer]] entries. The ServiceAccounts of this cluster need none. For docs/operations/single-sign-on.md:
  #   - {name: company, url: "https://login.example.com/realms/company", client_id: registry}
  issuers: []
  # A secret with further entries, in its key tokens.toml.
  existingSecret: ""
  # Secrets to use instead of NAME-admin and NAME-backup. The key `token` holds the token. Its entry
  # is in the key tokens.toml of the same secret, or among the entries above.
  existingAdminSecret: ""
  existingBackupSecret: ""

# https for clients.
tls:
  enabled: null
  # Further DNS names and IP addresses for the certificate.
  extraNames: []
  # A secret to use instead of NAME-tls, with tls.crt, tls.key and ca.crt.
  # The certificate must name NAME.NAMESPACE.svc and *.NAME-headless.NAMESPACE.svc.
  existingSecret: ""

# The connections between the replicas are always encrypted.
raft:
  # A secret to use instead of NAME-raft, with the key raft.key.
  existingSecret: ""
  # A certificate for each replica, instead of the shared key.
  certificates: false
  # Secrets to use instead of NAME-raft-0, NAME-raft-1 and so on, with tls.crt, tls.key and ca.crt.
  # Each certificate has the name of its pod as a DNS name.
  existingCertificates: []

certManager:
  # cert-manager makes and renews the certificates, instead of the chart's job.
  enabled: false
  # Signs the certificate for clients, such as {kind: ClusterIssuer, name: company}.
  # Default: a CA of this release.
  issuerRef: {}

networkPolicy:
  enabled: null
  # The clients that may connect, as the `from` of a NetworkPolicy. Include Prometheus. Default: all.
  clients: []
  # Where health checks may go, as the `to` of a NetworkPolicy. Checked instances elsewhere turn
  # unhealthy. Port 443, and with tokens 6443, stays open for SAP HANA and the API server.
  # The default leaves out the addresses at which clouds answer with credentials.
  checked:
    - namespaceSelector: {}
    - ipBlock: {cidr: 10.0.0.0/8}
    - ipBlock: {cidr: 172.16.0.0/12}
    - ipBlock: {cidr: 192.168.0.0/16}
    - ipBlock: {cidr: "fc00::/7", except: ["fd00:ec2::254/128"]}

# Environment variables of docs/reference/configuration.md. A change restarts the replicas one by one.
settings:
  SERVICE_REGISTRY_LOG_LEVEL: info
  SERVICE_REGISTRY_LOG_FORMAT: json
  # Pod addresses are used again. A new pod replaces the entry that still claims its address.
  SERVICE_REGISTRY_EXCLUSIVE_ADDRESS: replace
  # Processes for the leader's health checks. By default, their number follows the load.
  # HEALTH_CHECK_WORKERS: 0
  # Multiplies Raft's timeouts, if a slow network or starved processors cause elections.
  # SERVICE_REGISTRY_RAFT_MULTIPLIER: 3
# The settings file, for those without a variable: {load_balancing: {strategy: p2c}}.
config: {}
# Settings from a secret or a ConfigMap: [{secretRef: {name: my-settings}}].
envFrom: []
extraVolumes: []
extraVolumeMounts: []

# Sends the replicas' logs to SAP HANA: docs/operations/hana.md#in-kubernetes.
hana:
  # https://HOST/odata/v4/logs/LogEvents, or hdbsql://HOST:PORT/SCHEMA.TABLE.
  url: ""
  # A secret with the login: a service key, a binding of SAP BTP, or the keys username and password.
  # A change needs no restart.
  loginSecret: ""
  # A secret whose key ca.crt holds the server's certificate authority. Default: the public ones.
  caSecret: ""
  # How the replicas reach it, as the `egress` of a NetworkPolicy. Default: the port of `url`, at any address.
  egress: []

# The Service NAME, with port 8100.
service:
  type: ClusterIP
  annotations: {}

# DNS at port 53 of the Service NAME-dns. DNS has no tokens: it answers every client.
dns:
  enabled: false
  # A fixed address, for the forwarding rule of CoreDNS.
  clusterIP: ""

# xDS over gRPC, at port 18000 of the Service NAME.
xds:
  enabled: false

# An HTTPRoute of the Gateway API: docs/operations/kubernetes.md#reach-the-registry-from-outside.
gateway:
  enabled: false
  host: ""
  # Your Gateway and its https listener, such as [{name: public, namespace: gateways, sectionName: https}].
  parentRefs: []
  # With tls: your ConfigMap whose key ca.crt holds the CA of the replicas. Default: NAME-ca.
  caConfigMap: ""
  # 0s means no timeout, as blocking queries and watches need. "" leaves the field out, for gateways that refuse it.
  requestTimeout: 0s
  # Allows a route without tokens. Then every client that reaches it may register services.
  withoutTokens: false

ingress:
  enabled: false
  host: ""
  className: ""
  # With tls, the controller must call the replicas by https. The chart tells ingress-nginx so.
  annotations: {}
  # The secret with the certificate for the host.
  tlsSecret: ""
  # Allows an ingress without tokens. Then every client that reaches it may register services.
  withoutTokens: false

monitoring:
  # Scraping and alerts, by the Prometheus operator.
  serviceMonitor: false
  alerts: false
  # The labels by which your Prometheus selects these two, such as {release: kube-prometheus-stack}.
  labels: {}
  # A ConfigMap for Grafana's sidecar.
  dashboard: false
  dashboardLabels:
    grafana_dashboard: "1"
  # The scrape job that the alerts and the dashboard look at. Default: NAMESPACE/NAME.
  # The job of the read replicas has the same name, with -read at its end.
  job: ""

# Lists the pods of Services with the label service-registry/sync=true: docs/guides/sync-kubernetes.md.
sync:
  enabled: null
  # Your name for this Kubernetes cluster, such as prod. Required.
  # After a change, run `registry sync remove kubernetes-FORMER`, or deleted pods stay listed for the `ttl`.
  cluster: ""
  # The sync gets a Role in each, so they must exist. Default: the namespace of the release.
  namespaces: []
  # Instead all of them, by a ClusterRole.
  allNamespaces: false
  # Give each instance the version, tags and weight of its pod, as a canary needs.
  # The sync reads only metadata, but that right would let it read each pod's environment.
  readPods: false
  # The namespaces in which it fills Services with the annotation service-registry/from.
  # That right would let it redirect the traffic of any Service there.
  writeSlices: []
  # With tokens: the names under which it may list pods, and the services that it may write to slices.
  register: ["*"]
  discover: ["*"]
  # How long the pods stay listed while no sync runs: 20s to 30 days.
  ttl: 1h
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 256Mi}
  podLabels: {}
  podAnnotations: {}

# Copies the services of other datacenters: docs/guides/datacenters.md.
# Only `datacenter` and `from` are required. After you remove a link, run `registry sync remove @west`.
links: []
#  - datacenter: west
#    from: ["https://registry.west.example:8100"]
#    # Names, and prefixes with *. Default: all that the token may discover there.
#    services: ["shop*"]
#    # true, or a list like `services`. Default: false.
#    failover: true
#    # If several links have a failover for a service, the lowest comes first.
#    order: 1
#    # How long the copies stay while the link is broken: 20s to 30 days.
#    ttl: 1h
#    # A secret whose key `token` holds a token of the other datacenter.
#    tokenSecret: west
#    # A secret whose key ca.crt holds its certificate authority. Default: the public ones.
#    caSecret: west
#    # One pod writes, and the others stand by.
#    replicas: 2
#    # How the pods reach the other datacenter, as the `egress` of a NetworkPolicy.
#    # Default: the ports of `from`, at any address.
#    egress: [{to: [{ipBlock: {cidr: 10.2.0.0/16}}]}]
#    resources:
#      requests: {cpu: 50m, memory: 128Mi}
#      limits: {memory: 512Mi}
#    podLabels: {}
#    podAnnotations: {}

# Snapshots of the catalog and the keys, on the volume NAME-backup.
backup:
  enabled: false
  schedule: "17 * * * *"
  keep: 48
  # Each snapshot holds all keys. This is enough for 30 MiB of them: docs/operations/backups.md#room-for-keys.
  size: 2Gi
  # Choose one that does not fail together with the replicas' disks.
  storageClass: ""
  existingClaim: ""

# Room for 10,000 instances; docs/operations/kubernetes.md has other sizes, and how to enlarge volumes.
storage:
  size: 2Gi
  storageClass: ""
# These requests suit a trial. In production, request {cpu: 1, memory: 512Mi}: docs/operations/sizing.md
# Set no CPU limit: to the others, a throttled replica looks like a dead one.
# This memory limits keys to 61 MiB. A full store needs 2Gi more: docs/operations/sizing.md#keys
resources:
  requests: {cpu: 100m, memory: 256Mi}
  limits: {memory: 512Mi}

# `preferred` or `required`. In production require the nodes: two replicas on one node fail together.
spread:
  nodes: preferred
  zones: preferred
priorityClassName: ""
nodeSelector: {}
tolerations: []
podLabels: {}
podAnnotations: {}
# If you raise SERVICE_REGISTRY_CONNECTION_DRAIN, raise this, too.
terminationGracePeriodSeconds: 30

# The pods of jobs: set-up, hand-over, test, backup, restore and recovery.
jobs:
  # Backup and restore hold the whole catalog and all keys in memory.
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 1Gi}
  podLabels: {}
  podAnnotations: {}

# The Deployment NAME-test, in which you run `registry bench` and `registry drill`: docs/operations/testing.md.
# Like the replicas' pods, it has the administrator's token.
testPod:
  enabled: false
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 4Gi}

# If the replicas get Istio's sidecar. The Raft port always bypasses it.
mesh:
  # Clients bypass it, too, so the replicas see their addresses. Consul's clients need that.
  excludeClientPorts: false

# Lets OpenShift choose the user and group ids.
openshift: false
# Overrides fields of the security context of all pods.
podSecurityContext: {}
# Listens on IPv6, too. Pods that have only IPv6 addresses need it.
ipv6: false
clusterDomain: cluster.local
