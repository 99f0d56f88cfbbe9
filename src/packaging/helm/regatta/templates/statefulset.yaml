{{- $name := include "regatta.name" . }}
{{- $certificate := include "regatta.certificate" . }}
{{- $selector := include "regatta.selector" . | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "regatta.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # Start pods in parallel, because no node is ready until the site has a majority. Upgrades still go one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "regatta.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "regatta.overlay" (list .Values.commonLabels .Values.podLabels $selector) | nindent 8 }}
      annotations:
        # Nodes read their options only at startup.
        checksum/config: {{ include (print $.Template.BasePath "/configmap.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "regatta.overlay" (list (include "regatta.podSpec" . | fromYaml) .Values.podSpec) | nindent 6 }}
      containers:
        - name: regatta
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
            {{- with .Values.image.digest }}@{{ . }}{{ end }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [{{ .Values.role }}, --config, /etc/regatta/config/$(POD_NAME).yaml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # For commands that run in the pod.
            - name: REGATTA_CONFIG
              value: /etc/regatta/config/$(POD_NAME).yaml
            - name: REGATTA_ENDPOINTS
              value: localhost:8443
            {{- if $certificate }}
            - { name: REGATTA_CACERT, value: /etc/regatta/tls/ca.crt }
            - { name: REGATTA_CERT, value: /etc/regatta/tls/tls.crt }
            - { name: REGATTA_KEY, value: /etc/regatta/tls/tls.key }
            {{- else if not .Values.tls.insecure }}
            - { name: REGATTA_CACERT, value: /etc/regatta/join/ca.crt }
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - { name: api, containerPort: 8443 }
            - { name: replication, containerPort: 8444 }
            - { name: raft, containerPort: 8445 }
            - { name: rest, containerPort: 8446 }
          {{- range $field, $default := include "regatta.containerDefaults" . | fromYaml }}
          {{- $own := index $.Values $field | default dict }}
          {{- /* A probe can have only one handler. */}}
          {{- if pick $own "exec" "grpc" "tcpSocket" }}{{ $default = omit $default "httpGet" }}{{ end }}
          {{ $field }}: {{- include "regatta.overlay" (list $default $own) | nindent 12 }}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          {{- $secrets := include "regatta.secretVolumes" . | fromYamlArray }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/regatta }
            - { name: config, mountPath: /etc/regatta/config }
            - { name: tmp, mountPath: /tmp }
            {{- range $secrets }}
            - { name: {{ .volume }}, mountPath: /etc/regatta/{{ .path }} }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        # Backups to an object store pass through temporary files.
        - name: tmp
          emptyDir: {}
        {{- range $secrets }}
        - name: {{ .volume }}
          secret:
            secretName: {{ .secret | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.volume.size }}
