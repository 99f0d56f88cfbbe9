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
  {{- include "regatta.serviceType" .Values.service | nindent 2 }}
  selector: {{- include "regatta.selector" . | nindent 4 }}
  ports:
    - { name: api, port: 8443, targetPort: api }
    - { name: replication, port: 8444, targetPort: replication }
    - { name: rest, port: 8446, targetPort: rest }
    {{- range include "regatta.etcdPorts" . | fromJsonArray }}
    - { name: etcd-{{ . }}, port: {{ . }}, targetPort: {{ . }} }
    {{- end }}
{{- $external := .Values.externalAccess }}
{{- range $index, $host := $external.hosts }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "regatta.name" $ }}-external-{{ $index }}
  labels: {{- include "regatta.labels" $ | nindent 4 }}
  {{- /* ExternalDNS reads the first prefix from version 0.22 on, and the second before. */}}
  {{- $record := dict "external-dns.kubernetes.io/hostname" $host "external-dns.alpha.kubernetes.io/hostname" $host }}
  annotations: {{- include "regatta.overlay" (list $record $external.annotations) | nindent 4 }}
spec:
  {{- include "regatta.serviceType" $external | nindent 2 }}
  # Sites must reach each other while they start, and during a promotion.
  publishNotReadyAddresses: true
  selector:
    {{- include "regatta.selector" $ | nindent 4 }}
    {{- if gt (len $external.hosts) 1 }}
    statefulset.kubernetes.io/pod-name: {{ include "regatta.name" $ }}-{{ $index }}
    {{- end }}
  ports:
    - { name: replication, port: {{ $external.port }}, targetPort: replication }
{{- end }}
