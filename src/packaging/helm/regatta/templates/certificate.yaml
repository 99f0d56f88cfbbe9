{{- with .Values.tls.certManager }}
{{- if .issuer.name }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "regatta.certificate" $ }}
  labels: {{- include "regatta.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "regatta.certificate" $ }}
  commonName: {{ include "regatta.name" $ }}
  # Access rules know the site as group:ORGANIZATION.
  subject:
    organizations: [{{ include "regatta.site" $ | quote }}]
  dnsNames:
    {{- include "regatta.certificateNames" $ | nindent 4 }}
    {{- $domain := printf "%s.svc.%s" $.Release.Namespace $.Values.clusterDomain }}
    - {{ include "regatta.name" $ }}.{{ $domain }}
    - "*.{{ include "regatta.name" $ }}-nodes.{{ $domain }}"
    {{- with .dnsNames }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  # Nodes are clients of each other, too.
  usages: [digital signature, key encipherment, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef: {{- toYaml .issuer | nindent 4 }}
{{- end }}
{{- end }}
