{{- /* Refuses values that would install, but fail later. */}}
{{- $hasOtherSites := or (eq .Values.role "follower") (ne .Values.service.type "ClusterIP") }}
{{- if and $hasOtherSites (not .Values.joinTokenSecret) (not (include "regatta.hasSiteAddress" .)) }}
{{- fail (print "the nodes would advertise names that only this cluster resolves, so sites elsewhere could not follow them after a "
  "promotion: set externalAccess.hosts. If all sites are in this cluster, set singleCluster=true. If no site will ever follow this "
  "one, set replication.enabled to false under config") }}
{{- end }}

{{- with .Values.externalAccess.hosts }}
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
{{- $values := index $.Values $name }}
{{- $service := include "regatta.serviceType" $values | fromYaml }}
{{- $isPublic := and (or (eq $name "service") $values.hosts) (eq $service.type "LoadBalancer") (not $service.loadBalancerSourceRanges) }}
{{- if and $.Values.tls.insecure $isPublic }}
{{- fail (printf "anyone who reaches the load balancer could read and write all data: use TLS, or set %s.loadBalancerSourceRanges" $name) }}
{{- end }}
{{- end }}

{{- if and .Values.tls.insecure (eq .Values.service.type "NodePort") }}
{{- fail "anyone who reaches a machine of the cluster could read and write all data: use TLS, or kubectl port-forward instead of NodePort" }}
{{- end }}

{{- if and (or .Values.joinTokenSecret (index .Values.config "replication.leader-address")) (eq .Values.role "leader") }}
{{- fail "joinTokenSecret and replication.leader-address are for follower sites: set role=follower" }}
{{- end }}

{{- range $option, $port := dict "api.address" 8443 "replication.address" 8444 "raft.address" 8445 "rest.address" 8446 }}
{{- with index $.Values.config $option }}
{{- if not (regexMatch (printf ":%d/?$" $port) (toString .)) }}
{{- fail (printf "%s must keep the port %d, which the chart's Services and probes use" $option $port) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and (hasKey .Values.config "raft.node-id") (gt (int .Values.replicas) 1) }}
{{- fail "raft.node-id would give all pods the same id: set nodeIds" }}
{{- end }}

{{- with $directory := index .Values.config "data-dir" }}
{{- $isOnVolume := false }}
{{- range append ($.Values.extraVolumeMounts | default list) (dict "mountPath" "/var/lib/regatta") }}
{{- if hasPrefix (print (clean .mountPath) "/") (print (clean $directory) "/") }}{{ $isOnVolume = true }}{{ end }}
{{- end }}
{{- if not $isOnVolume }}
{{- fail "data-dir is not on a volume, so a pod would lose its data: use a directory below /var/lib/regatta" }}
{{- end }}
{{- end }}

{{- if eq (index .Values.config "rest.client-cert-auth" | toString | lower) "true" }}
{{- range $probe := list "livenessProbe" "readinessProbe" }}
{{- if not (pick (index $.Values $probe | default dict) "exec" "tcpSocket") }}
{{- fail (printf "with rest.client-cert-auth, the kubelet's HTTP probes fail, because it has no certificate: set %s.tcpSocket or %s.exec"
  $probe $probe) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Kubernetes accepts a longer name for the StatefulSet, and then refuses the label that it derives for each pod. */}}
{{- if gt (len (include "regatta.name" .)) 52 }}
{{- fail (printf "the name %s has more than 52 characters: set a shorter fullnameOverride" (include "regatta.name" .)) }}
{{- end }}

{{- if or (.Values.podSpec).containers (.Values.podSpec).volumes }}
{{- fail "podSpec cannot have containers or volumes: set extraContainers or extraVolumes" }}
{{- end }}
