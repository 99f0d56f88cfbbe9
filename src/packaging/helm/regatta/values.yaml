# One release is one site. docs/how-to/install.md has the steps; `helm show values` prints this file.

# leader or follower. A follower site needs replication.leader-address in config.
role: leader

# Number of nodes: 1, 3 or 5. To change it later, see docs/how-to/install.md.
replicas: 3
# Ids of the nodes in the order of their pods. Empty: 1, 2, 3 and so on. The id of a removed node is never used again.
nodeIds: []
# The site runs already, and pods with an empty volume join it. Otherwise nodes that all have empty volumes found a new site.
join: false

# Options of the nodes by the names in docs/reference/options.md, such as changelog.max-age: 3d.
config: {}
# Further environment variables, for instance REGATTA_TABLES_TOKEN from a Secret.
env: []

image:
  repository: regatta
  # Empty: the version of this chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Exactly one of the three: secretName, certManager.issuer.name, or insecure.
tls:
  # A Secret with tls.crt, tls.key and ca.crt. The certificate must be for all names that NOTES.txt lists.
  secretName: ""
  # cert-manager creates and renews the certificate. The issuer's CA signs clients' certificates, too.
  certManager:
    issuer:
      name: ""
      kind: Issuer
    # Further names by which clients and other sites reach the nodes.
    dnsNames: []
  # No TLS: everybody who reaches the pods can read and write all data.
  insecure: false

# For clients (8443) and follower sites (8444).
service:
  type: ClusterIP
  annotations: {}

volume:
  size: 10Gi
  # Empty: the cluster's default.
  storageClass: ""

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

# required: a machine never runs two nodes of the site; preferred: only if there is no other.
antiAffinity: required

# Further fields of the pods' spec, such as nodeSelector, tolerations, priorityClassName or topologySpreadConstraints.
podSpec: {}

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
