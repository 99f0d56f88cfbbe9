{{- $name := include "regatta.name" . }}
{{- $certificate := include "regatta.certificate" . }}
{{- $scheme := ternary "HTTPS" "HTTP" (ne $certificate "") }}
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
      labels: {{- include "regatta.selector" . | nindent 8 }}
      annotations:
        # Nodes read their options only at startup.
        checksum/config: {{ include (print $.Template.BasePath "/configmap.yaml") . | sha256sum }}
    spec:
      automountServiceAccountToken: false
      # Service link variables look like Regatta options.
      enableServiceLinks: false
      # Allows time to transfer leadership and flush to disk.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 1654
        runAsGroup: 1654
        fsGroup: 1654
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "regatta.selector" . | fromYaml)) }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 12 }}
          {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.podSpec }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
        - name: regatta
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [{{ .Values.role }}, --config, /etc/regatta/config/$(POD_NAME).yaml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # For commands that run in the pod.
            - name: REGATTA_ENDPOINTS
              value: localhost:8443
            {{- if $certificate }}
            - { name: REGATTA_CACERT, value: /etc/regatta/tls/ca.crt }
            - { name: REGATTA_CERT, value: /etc/regatta/tls/tls.crt }
            - { name: REGATTA_KEY, value: /etc/regatta/tls/tls.key }
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: api, containerPort: 8443 }
            - { name: replication, containerPort: 8444 }
            - { name: raft, containerPort: 8445 }
            - { name: rest, containerPort: 8446 }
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/regatta }
            - { name: config, mountPath: /etc/regatta/config }
            {{- if $certificate }}
            - { name: certificate, mountPath: /etc/regatta/tls }
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- if $certificate }}
        - name: certificate
          secret:
            secretName: {{ $certificate }}
            defaultMode: 0440
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.volume.size }}
