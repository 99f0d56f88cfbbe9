{{- if .Values.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "regatta.name" . }}
  labels: {{- include "regatta.overlay" (list (include "regatta.labels" . | fromYaml) .Values.prometheusRule.labels) | nindent 4 }}
spec: {{- .Files.Get "alerts.yaml" | nindent 2 }}
{{- end }}
