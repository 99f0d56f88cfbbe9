{{/* The fields of the pod spec that the value podSpec can replace. */}}
{{- define "regatta.podSpec" -}}
{{- $sitePods := dict "labelSelector" (dict "matchLabels" (include "regatta.selector" . | fromYaml)) -}}
automountServiceAccountToken: false
# Service link variables look like Regatta options.
enableServiceLinks: false
# Allows time to transfer leadership and flush to disk.
terminationGracePeriodSeconds: 60
{{- $security := dict
  "runAsNonRoot" true
  "runAsUser" 1654
  "runAsGroup" 1654
  "fsGroup" 1654
  "fsGroupChangePolicy" "OnRootMismatch"
  "seccompProfile" (dict "type" "RuntimeDefault")
}}
securityContext: {{- include "regatta.overlay" (list $security .Values.podSecurityContext) | nindent 2 }}
{{- $term := merge (dict "topologyKey" "kubernetes.io/hostname") $sitePods }}
{{- if eq .Values.antiAffinity "preferred" }}{{ $term = dict "weight" 100 "podAffinityTerm" $term }}{{ end }}
{{- $rule := dict (print .Values.antiAffinity "DuringSchedulingIgnoredDuringExecution") (list $term) }}
affinity: {{- include "regatta.overlay" (list (dict "podAntiAffinity" $rule) .Values.affinity) | nindent 2 }}
{{- with .Values.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range . }}
  - {{- include "regatta.overlay" (list $sitePods .) | nindent 4 }}
  {{- end }}
{{- end }}
{{- range $field, $value := dict
  "imagePullSecrets" .Values.image.pullSecrets
  "nodeSelector" .Values.nodeSelector
  "priorityClassName" .Values.priorityClassName
  "serviceAccountName" (include "regatta.serviceAccount" .)
  "tolerations" .Values.tolerations
}}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Empty: the namespace's default account. */}}
{{- define "regatta.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ if .name }}{{ .name }}{{ else if .create }}{{ include "regatta.name" $ }}{{ end }}{{ end }}
{{- end }}

{{/* The container's fields that the values of the same names can change. */}}
{{- define "regatta.containerDefaults" -}}
{{- $scheme := include "regatta.restScheme" . | upper -}}
livenessProbe:
  httpGet: { path: /healthz, port: rest, scheme: {{ $scheme }} }
  periodSeconds: 10
  timeoutSeconds: 5
  # Restarting rarely helps, because a node exits on its own if it can't continue.
  failureThreshold: 12
readinessProbe:
  # A site's volumes all fill up at the same time, and clients must still be able to read and delete keys.
  httpGet: { path: "/readyz?exclude=disk", port: rest, scheme: {{ $scheme }} }
  periodSeconds: 3
  timeoutSeconds: 3
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* The mounted Secrets. Paths are below /etc/regatta. */}}
{{- define "regatta.secretVolumes" -}}
{{- with include "regatta.certificate" . }}
- { volume: certificate, secret: {{ quote . }}, path: tls }
{{- end }}
{{- with .Values.joinTokenSecret }}
- { volume: join, secret: {{ quote . }}, path: join }
{{- end }}
{{- range $index, $secret := .Values.secretMounts }}
- { volume: secret-{{ $index }}, secret: {{ quote $secret }}, path: secrets/{{ $secret }} }
{{- end }}
{{- end }}
