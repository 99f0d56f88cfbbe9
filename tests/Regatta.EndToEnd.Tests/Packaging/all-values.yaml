# Sets the chart's values that docs/how-to/kubernetes.md does not, for ChartTests.fs.
fullnameOverride: store
clusterDomain: corp.internal
commonLabels: { team: platform }
podLabels: { team: storage }
podAnnotations: { note: text }
config: { site-name: paris, etcd.listen: [2379=default, 2380=other] }
image: { digest: "sha256:0000000000000000000000000000000000000000000000000000000000000000", pullSecrets: [{ name: registry }] }
tls: { certManager: { issuer: { name: ca } } }
externalAccess:
  hosts: [a.example.com, b.example.com, c.example.com]
  port: 443
  annotations: { scheme: internal }
  loadBalancerClass: example.com/internal
  loadBalancerSourceRanges: [10.0.0.0/8]
networkPolicy: { enabled: true, from: [{ ipBlock: { cidr: 10.0.0.0/8 } }] }
serviceAccount: { create: true, annotations: { role: backups } }
secretMounts: [webhooks.example.com]
extraVolumes: [{ name: backups, persistentVolumeClaim: { claimName: backups } }]
extraVolumeMounts: [{ name: backups, mountPath: /backups }]
extraContainers:
  - { name: audit, image: shipper, securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } } }
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [{ matchExpressions: [{ key: disk, operator: Exists }] }] }
nodeSelector: { pool: storage }
tolerations: [{ key: storage, operator: Exists }]
topologySpreadConstraints: [{ maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule }]
priorityClassName: high
podDisruptionBudget: { enabled: false }
podSecurityContext: { runAsUser: 1000000 }
securityContext: { readOnlyRootFilesystem: false }
livenessProbe: { failureThreshold: 30 }
readinessProbe: { periodSeconds: 5 }
podSpec: { terminationGracePeriodSeconds: 90 }
serviceMonitor: { enabled: true, interval: 15s, labels: { team: monitoring } }
prometheusRule: { enabled: true, labels: { team: monitoring } }
