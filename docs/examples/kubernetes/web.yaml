# An application that reads the table `flags` as files in /config. See docs/how-to/kubernetes.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector:
    matchLabels: { app: web }
  template:
    metadata:
      labels: { app: web }
    spec:
      serviceAccountName: web
      securityContext:
        runAsNonRoot: true
        runAsUser: 1654
        fsGroup: 1654
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        # Holds the application back until the files exist.
        - name: fetch
          image: &image regatta:1.0.0-rc.4
          args: [sync, /config, --table, flags, --token-file, /etc/regatta/token, --cacert, /etc/regatta/ca.crt, --once]
          env: &env
            - name: REGATTA_ENDPOINTS
              valueFrom:
                configMapKeyRef: { name: regatta-client, key: endpoints }
          volumeMounts: &mounts
            - { name: config, mountPath: /config }
            - { name: regatta, mountPath: /etc/regatta }
          resources: &resources
            requests: { cpu: 10m, memory: 64Mi }
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
        # The sidecar keeps the files current. It has no probes, so the pod stays ready while Regatta is unreachable.
        - name: sync
          restartPolicy: Always
          image: *image
          args: [sync, /config, --table, flags, --token-file, /etc/regatta/token, --cacert, /etc/regatta/ca.crt]
          env: *env
          volumeMounts: *mounts
          resources: *resources
          securityContext: *restricted
      containers:
        - name: web
          image: registry.example.com/web:1
          volumeMounts:
            # A mount with subPath would never change.
            - { name: config, mountPath: /config, readOnly: true }
          securityContext: *restricted
      volumes:
        - name: config
          emptyDir: {}
        - name: regatta
          projected:
            sources:
              - serviceAccountToken: { path: token, audience: regatta.example.com, expirationSeconds: 3600 }
              - configMap:
                  name: regatta-client
                  items: [{ key: ca.crt, path: ca.crt }]
