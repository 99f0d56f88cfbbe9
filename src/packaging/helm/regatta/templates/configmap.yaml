{{- $scheme := ternary "http" "https" .Values.tls.insecure }}
{{- $ids := include "regatta.ids" . | fromJsonArray }}
{{- $members := list }}
{{- range $pod, $id := $ids }}
{{- $members = append $members (printf "%v=%s:8445" $id (include "regatta.host" (dict "root" $ "pod" $pod))) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "regatta.name" . }}
  labels: {{- include "regatta.labels" . | nindent 4 }}
data:
{{- range $pod, $id := $ids }}
{{- $config := dict
  "data-dir" "/var/lib/regatta"
  "site-name" $.Release.Name
  "api.address" (printf "%s://0.0.0.0:8443" $scheme)
  "replication.address" (printf "%s://0.0.0.0:8444" $scheme)
  "rest.address" (printf "%s://0.0.0.0:8446" $scheme)
  "raft.address" "0.0.0.0:8445"
  "raft.node-id" $id
  "raft.initial-members" (join "," $members)
  "raft.join" (and $.Values.join (gt (len $ids) 1))
}}
{{- if eq $.Values.role "leader" }}{{ $_ := set $config "tables.names" "default" }}{{ end }}
{{- with ($.Values.externalAccess).hosts }}
{{- $port := $.Values.externalAccess.port }}
{{- $_ := set $config "replication.advertise-address" (printf "%s://%s:%v" $scheme (index . (mod $pod (len .))) $port) }}
{{- end }}
{{- if $.Values.joinTokenSecret }}
{{- $_ := set $config "join-file" (printf "/etc/regatta/join/token-%d" $pod) }}
{{- if not (include "regatta.hasSiteAddress" $) }}{{ $_ := set $config "replication.enabled" false }}{{ end }}
{{- end }}
{{- if include "regatta.certificate" $ }}
{{- $_ := merge $config (dict "tls.cert" "/etc/regatta/tls/tls.crt" "tls.key" "/etc/regatta/tls/tls.key" "tls.ca" "/etc/regatta/tls/ca.crt") }}
{{- else if $.Values.tls.insecure }}
{{- $_ := set $config "insecure" true }}
{{- end }}
{{- if hasKey $.Values.config "memberlist.cluster-name" }}{{ $_ := unset $config "site-name" }}{{ end }}
{{- range $option, $value := $.Values.config }}
{{- /* Some options, such as replication.leader-address, take several values only in this form. */}}
{{- if kindIs "slice" $value }}{{ $value = join "," $value }}{{ end }}
{{- /* Numbers from a values file are floating-point: 1073741824 would be written as 1.073741824e+09. */}}
{{- $_ := set $config $option (kindIs "float64" $value | ternary (int64 $value) $value) }}
{{- end }}
  {{ include "regatta.name" $ }}-{{ $pod }}.yaml: |
    {{- toYaml $config | nindent 4 }}
{{- end }}
