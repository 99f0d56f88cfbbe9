{{- /* Refuses values that would install, but fail later. */}}
{{- $hasOtherSites := or (eq .Values.role "follower") (ne .Values.service.type "ClusterIP") }}
{{- if and $hasOtherSites (not .Values.joinTokenSecret) (not (include "regatta.hasSiteAddress" .)) }}
{{- fail (print "the nodes would advertise names that only this cluster resolves, so sites elsewhere could not follow them after a "
  "promotion: set externalAccess.hosts. If all sites are in this cluster, set singleCluster=true. If no site will ever follow this "
  "one, set replication.enabled to false under config") }}
{{- end }}

{{- with (.Values.externalAccess).hosts }}
{{- if not (has (len .) (list 1 (int $.Values.replicas))) }}
{{- fail "externalAccess.hosts must have one host for each of the replicas, or one for all" }}
{{- end }}
{{- range . }}
{{- if not (regexMatch "^([a-z0-9-]+\\.)*[a-z][a-z0-9-]*$" .) }}
{{- fail (printf "%q in externalAccess.hosts is not a host name: use a DNS name in lower case, without a scheme or a port" .) }}
{{- end }}
{{- end }}
{{- if index $.Values.config "replication.advertise-address" }}
{{- fail "set either externalAccess.hosts or replication.advertise-address, not both" }}
{{- end }}
{{- end }}

{{- range $name := list "service" "externalAccess" }}
{{- $values := index $.Values $name | default dict }}
{{- $service := include "regatta.serviceType" $values | fromYaml }}
{{- $isPublic := and (or (eq $name "service") $values.hosts) (eq $service.type "LoadBalancer") (not $service.loadBalancerSourceRanges) }}
{{- if and $.Values.tls.insecure $isPublic }}
{{- fail (printf "anyone who reaches the load balancer could read and write all data: use TLS, or set %s.loadBalancerSourceRanges" $name) }}
{{- end }}
{{- end }}

{{- if and .Values.joinTokenSecret (eq .Values.role "leader") }}
{{- fail "joinTokenSecret is for follower sites: set role=follower" }}
{{- end }}

{{- if or (.Values.podSpec).containers (.Values.podSpec).volumes }}
{{- fail "podSpec cannot have containers or volumes: set extraContainers or extraVolumes" }}
{{- end }}
