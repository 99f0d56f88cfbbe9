{{- if .Values.serviceMonitor.enabled }}
{{- $certificate := include "regatta.certificate" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "regatta.name" . }}
  labels:
    {{- include "regatta.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "regatta.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: rest
      path: /metrics
      {{- with .Values.serviceMonitor.tokenSecret }}
      authorization:
        credentials: { name: {{ . | quote }}, key: token }
      {{- end }}
      # The alerts and dashboards of docs/monitoring select by these labels.
      relabelings:
        - { targetLabel: job, replacement: regatta }
        - { targetLabel: site, replacement: {{ index .Values.config "site-name" | default (index .Values.config "memberlist.cluster-name") | default .Release.Name | quote }} }
      {{- if $certificate }}
      scheme: https
      tlsConfig:
        serverName: {{ include "regatta.name" . }}
        ca:
          secret: { name: {{ $certificate }}, key: ca.crt }
      {{- end }}
{{- end }}
