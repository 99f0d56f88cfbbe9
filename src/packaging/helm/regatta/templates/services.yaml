# Gives each pod a host name even before it is ready, because nodes must reach each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "regatta.name" . }}-nodes
  labels:
    {{- include "regatta.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "regatta.selector" . | nindent 4 }}
  ports:
    - { name: raft, port: 8445, targetPort: raft }
    - { name: rest, port: 8446, targetPort: rest }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "regatta.name" . }}
  labels: {{- include "regatta.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "regatta.selector" . | nindent 4 }}
  ports:
    - { name: api, port: 8443, targetPort: api }
    - { name: replication, port: 8444, targetPort: replication }
    {{- range $etcd := index .Values.config "etcd.listen" | default "" | splitList "," | compact }}
    {{- $port := splitList "=" $etcd | first | trim | int }}
    - { name: etcd-{{ $port }}, port: {{ $port }}, targetPort: {{ $port }} }
    {{- end }}
