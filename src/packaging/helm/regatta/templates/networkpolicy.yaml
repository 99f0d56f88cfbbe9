{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "regatta.name" . }}
  labels: {{- include "regatta.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "regatta.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "regatta.selector" . | nindent 14 }}
    - ports:
        {{- range include "regatta.etcdPorts" . | fromJsonArray | concat (list 8443 8444 8446) }}
        - port: {{ . }}
        {{- end }}
      {{- with .Values.networkPolicy.from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
