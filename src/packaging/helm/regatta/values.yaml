# Each release runs one site. See docs/how-to/install.md for instructions. To print this file, run `helm show values`.

# Either leader or follower. For a follower site, also set replication.leader-address under config.
role: leader

# Number of nodes: 1, 3 or 5. To change it later, see docs/how-to/install.md.
replicas: 3
# Node IDs, in pod order. Defaults to 1, 2, 3 and so on. You can't reuse the ID of a removed node.
nodeIds: []
# Set to true if the site already exists, so that pods with empty volumes join it. If false and all volumes are empty, the nodes
# create a new site.
join: false

# Node options, such as changelog.max-age: 3d. See docs/reference/options.md for the full list.
config: {}
# Additional environment variables, such as REGATTA_TABLES_TOKEN from a Secret.
env: []

image:
  repository: regatta
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Set exactly one of secretName, certManager.issuer.name and insecure.
tls:
  # A Secret containing tls.crt, tls.key and ca.crt. The certificate must cover all the names listed in NOTES.txt.
  secretName: ""
  # Have cert-manager issue and renew the certificate. Client certificates must be signed by the same CA.
  certManager:
    issuer:
      name: ""
      kind: Issuer
    # Additional names that clients and other sites use to reach the nodes.
    dnsNames: []
  # Disables TLS. Anyone who can reach the pods can read and write all data.
  insecure: false

# The Service for clients (8443) and follower sites (8444).
service:
  type: ClusterIP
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

# Additional pod spec fields, such as nodeSelector, tolerations, priorityClassName or topologySpreadConstraints.
podSpec: {}

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  # With access rules: a Secret whose key `token` has a token from `regatta access token create`.
  tokenSecret: ""
  labels: {}
