{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "regatta.name" . }}
  labels: {{- include "regatta.overlay" (list (include "regatta.labels" . | fromYaml) .Values.serviceMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "regatta.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: rest
      path: /metrics
      {{- with .Values.serviceMonitor.interval }}
      interval: {{ . }}
      {{- end }}
      {{- with .Values.serviceMonitor.tokenSecret }}
      authorization:
        credentials: { name: {{ . | quote }}, key: token }
      {{- end }}
      # The alerts and dashboards of docs/monitoring select by these labels.
      relabelings:
        - { targetLabel: job, replacement: regatta }
        - { targetLabel: site, replacement: {{ include "regatta.site" . | quote }} }
      {{- if eq (include "regatta.restScheme" .) "https" }}
      scheme: https
      tlsConfig:
        serverName: {{ include "regatta.name" . }}
        ca:
          secret: { name: {{ include "regatta.certificate" . | default .Values.joinTokenSecret }}, key: ca.crt }
      {{- end }}
{{- end }}
