{{/* Name of the site's objects. */}}
{{- define "regatta.name" -}}
{{- if contains "regatta" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-regatta{{ end }}
{{- end }}

{{- define "regatta.selector" -}}
app.kubernetes.io/name: regatta
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "regatta.labels" -}}
{{ include "regatta.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* Host name of the pod .pod, by which the other nodes know it. Lasts longer than the pod. */}}
{{- define "regatta.host" -}}
{{ include "regatta.name" .root }}-{{ .pod }}.{{ include "regatta.name" .root }}-nodes.{{ .root.Release.Namespace }}.svc
{{- end }}

{{/* Ids of the nodes, as JSON. */}}
{{- define "regatta.ids" -}}
{{- $ids := .Values.nodeIds | default (untilStep 1 (int .Values.replicas | add1 | int) 1) }}
{{- if ne (len $ids) (int .Values.replicas) }}{{ fail "nodeIds must have one id for each of the replicas" }}{{ end }}
{{- toJson $ids }}
{{- end }}

{{/* Name of the Secret with the certificate; empty: no TLS. */}}
{{- define "regatta.certificate" -}}
{{- $tls := .Values.tls }}
{{- $ways := without (list $tls.secretName $tls.certManager.issuer.name (ternary "insecure" "" $tls.insecure)) "" }}
{{- if ne (len $ways) 1 }}{{ fail "set exactly one of tls.secretName, tls.certManager.issuer.name and tls.insecure" }}{{ end }}
{{- if $tls.certManager.issuer.name }}{{ include "regatta.name" . }}-certificate{{ else }}{{ $tls.secretName }}{{ end }}
{{- end }}

{{/* Names for the certificate: those of the service, and those of all pods, also of later ones. */}}
{{- define "regatta.certificateNames" -}}
- {{ include "regatta.name" . }}
- {{ include "regatta.name" . }}.{{ .Release.Namespace }}
- {{ include "regatta.name" . }}.{{ .Release.Namespace }}.svc
- "*.{{ include "regatta.name" . }}-nodes.{{ .Release.Namespace }}.svc"
- localhost
{{- end }}
