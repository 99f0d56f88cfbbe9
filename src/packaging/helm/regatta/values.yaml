# Each release runs one site, and gives it its name. See docs/how-to/kubernetes.md. To print this file, run `helm show values`.

# Either leader or follower. For a follower site, also set replication.leader-address under config, or joinTokenSecret.
# This is the site's first role. Leave it as it is after a promotion.
role: leader
# For a follower site that joins with tokens from `regatta site invite`: a Secret with the keys token-0, token-1 and so on, in pod
# order, and with the join CA's certificate as ca.crt.
joinTokenSecret: ""

# How sites in other clusters reach this one. Every site that leads, may be promoted, relays or is a witness needs this.
externalAccess:
  # The host names that the nodes advertise: one for each pod, or one that all pods share. Each gets a Service, NAME-external-0 and
  # so on. ExternalDNS points the name at it; otherwise, create the DNS record yourself.
  hosts: []
  port: 8444
  # LoadBalancer, or ClusterIP behind your own TCP gateway.
  type: LoadBalancer
  annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
# Set to true if all sites run in this cluster. The nodes then advertise their pods' names, and need no externalAccess.
singleCluster: false

# Number of nodes: 1, 3 or 5. To change it later, see docs/how-to/kubernetes.md.
replicas: 3
# Node IDs, in pod order. Defaults to 1, 2, 3 and so on. You can't reuse the ID of a removed node.
nodeIds: []
# Set to true to add nodes to an existing site. While it is true, `regatta site init` cannot create a site.
join: false

# Node options, such as changelog.max-age: 3d. See docs/reference/options.md for the full list.
config: {}
# Additional environment variables, such as REGATTA_TABLES_TOKEN from a Secret.
env: []
# Secrets or ConfigMaps whose keys become environment variables, such as the credentials of an object store.
envFrom: []
# Names of Secrets to mount at /etc/regatta/secrets/NAME, for options that name a file.
secretMounts: []
# Other volumes, such as a shared directory for backups.
extraVolumes: []
extraVolumeMounts: []
# Further containers in each pod, such as one that ships the audit log from the volume `data`.
extraContainers: []

image:
  repository: regatta
  # Defaults to the chart's version.
  tag: ""
  # Pins the image, as sha256:HASH.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Set exactly one of secretName, certManager.issuer.name and insecure. With joinTokenSecret, you can leave all three out.
tls:
  # A Secret containing tls.crt, tls.key and ca.crt. `helm get notes` lists what the certificate needs.
  secretName: ""
  # Have cert-manager issue and renew the certificate. Client certificates must be signed by the same CA.
  certManager:
    issuer:
      name: ""
      kind: Issuer
    # Additional names that clients use to reach the nodes. externalAccess.hosts are included.
    dnsNames: []
  # Disables TLS. Anyone who can reach the pods can read and write all data.
  insecure: false

# The Service for clients: gRPC (8443), and the console and the HTTP API (8446). Follower sites in this cluster can use it too (8444).
service:
  type: ClusterIP
  annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

# Admits only the site's own pods to the Raft port.
networkPolicy:
  enabled: false
  # The peers that may use the other ports, including Prometheus and other sites. If empty, anyone may.
  from: []

# The pods' service account, for example to get a cloud's credentials for backups. Regatta doesn't call the Kubernetes API.
serviceAccount:
  create: false
  # Defaults to the name of the site's objects if create is true, and otherwise to the namespace's default account.
  name: ""
  annotations: {}

volume:
  size: 10Gi
  # If empty, the cluster's default is used.
  storageClass: ""

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

# With required, two nodes of the site never share a machine. With preferred, they do only if no other is available.
antiAffinity: required
# Added to that rule. A podAntiAffinity here replaces it.
affinity: {}
nodeSelector: {}
tolerations: []
# The labelSelector of a constraint defaults to the site's pods.
topologySpreadConstraints: []
priorityClassName: ""

podDisruptionBudget:
  enabled: true

# Each field replaces the chart's own. The defaults meet the Pod Security Standard `restricted`.
podSecurityContext: {}
securityContext: {}
livenessProbe: {}
readinessProbe: {}
# Any other fields of the pod spec, such as initContainers or hostAliases. Each replaces the chart's own.
podSpec: {}

# Labels for all objects, including the pods.
commonLabels: {}
podLabels: {}
podAnnotations: {}
# The name of the site's objects. Defaults to RELEASE-regatta. You can't change it later, and each site needs its own.
fullnameOverride: ""
# Only used for the names in the certificate.
clusterDomain: cluster.local

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  # With access rules: a Secret whose key `token` has a token from `regatta access token create`.
  tokenSecret: ""
  # If empty, Prometheus' own interval is used.
  interval: ""
  labels: {}

# Regatta's alerts for the Prometheus Operator. They cover all sites that a Prometheus scrapes, so enable them once for each Prometheus.
prometheusRule:
  enabled: false
  labels: {}
