{{- if .Values.podDisruptionBudget.enabled }}
# Drain one machine at a time. Nodes that aren't ready count against the budget, so the site keeps its majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "regatta.name" . }}
  labels: {{- include "regatta.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "regatta.selector" . | nindent 6 }}
{{- end }}
