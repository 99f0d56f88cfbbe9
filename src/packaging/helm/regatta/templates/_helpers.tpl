{{/* Name of the site's objects. */}}
{{- define "regatta.name" -}}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if contains "regatta" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-regatta{{ end }}
{{- end }}

{{- define "regatta.site" -}}
{{ index .Values.config "site-name" | default (index .Values.config "memberlist.cluster-name") | default .Release.Name }}
{{- end }}

{{- define "regatta.selector" -}}
app.kubernetes.io/name: regatta
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "regatta.labels" -}}
{{ include "regatta.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Joins a list of maps. A later map's field replaces the whole field. `merge` would mix them, and could not set false or 0. */}}
{{- define "regatta.overlay" -}}
{{- $result := dict }}
{{- range $map := . }}{{ range $key, $value := $map }}{{ $_ := set $result $key $value }}{{ end }}{{ end }}
{{- toYaml $result }}
{{- end }}

{{/* The type of a Service, and the settings of its load balancer. */}}
{{- define "regatta.serviceType" -}}
{{- $type := .type | default "LoadBalancer" -}}
type: {{ $type }}
{{- range $field, $value := pick . "loadBalancerClass" "loadBalancerSourceRanges" }}
{{- if and $value (eq $type "LoadBalancer") }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The scheme of the HTTP port: http or https. */}}
{{- define "regatta.restScheme" -}}
{{ index .Values.config "rest.address" | default (ternary "http" "https" .Values.tls.insecure) | splitList ":" | first }}
{{- end }}

{{/* The ports of etcd.listen, as JSON. */}}
{{- define "regatta.etcdPorts" -}}
{{- $ports := list }}
{{- range index .Values.config "etcd.listen" | default "" | join "," | splitList "," | compact }}
{{- $ports = splitList "=" . | first | trim | int | append $ports }}
{{- end }}
{{- toJson $ports }}
{{- end }}

{{/* Not empty if the values say at which address other sites reach this one, or that none does. */}}
{{- define "regatta.hasSiteAddress" -}}
{{- if or .Values.externalAccess.hosts .Values.singleCluster (index .Values.config "replication.advertise-address") }}true{{ end }}
{{- if eq (index .Values.config "replication.enabled" | toString) "false" }}true{{ end }}
{{- range .Values.env }}{{ if eq .name "REGATTA_REPLICATION_ADVERTISE_ADDRESS" }}true{{ end }}{{ end }}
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

{{/* Name of the Secret with the certificate; empty without TLS, or if a join token provides it. */}}
{{- define "regatta.certificate" -}}
{{- $tls := .Values.tls }}
{{- $ways := without (list $tls.secretName $tls.certManager.issuer.name (ternary "insecure" "" $tls.insecure)) "" }}
{{- if or (gt (len $ways) 1) (not (or $ways .Values.joinTokenSecret)) }}
{{- fail "set exactly one of tls.secretName, tls.certManager.issuer.name and tls.insecure" }}
{{- end }}
{{- if $tls.certManager.issuer.name }}{{ include "regatta.name" . }}-certificate{{ else }}{{ $tls.secretName }}{{ end }}
{{- end }}

{{/* Names for the certificate: those of the service, those of all pods, also of later ones, and the advertised ones. */}}
{{- define "regatta.certificateNames" -}}
- {{ include "regatta.name" . }}
- {{ include "regatta.name" . }}.{{ .Release.Namespace }}
- {{ include "regatta.name" . }}.{{ .Release.Namespace }}.svc
- "*.{{ include "regatta.name" . }}-nodes.{{ .Release.Namespace }}.svc"
- localhost
{{- range .Values.externalAccess.hosts }}
- {{ . | quote }}
{{- end }}
{{- end }}
