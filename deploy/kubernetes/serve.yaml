# The failover controller and the web page. The replicas elect one that acts.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: zmsctl-serve
spec:
  replicas: 2
  selector:
    matchLabels: { app: zmsctl-serve }
  template:
    metadata:
      labels: { app: zmsctl-serve }
    spec:
      # On SIGTERM the leader gives up its role, and the other replica continues its failovers.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: zmsctl-serve }
      containers:
        - name: zmsctl
          image: zmsctl
          args: [serve, "--listen=0.0.0.0:9480", --password-file=/run/secrets/page/password]
          ports:
            - { name: http, containerPort: 9480 }
          envFrom:
            - configMapRef: { name: zms }
          env:
            - name: ZMS_ZK_AUTH
              valueFrom:
                secretKeyRef: { name: zms-zookeeper, key: auth }
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: kafka, mountPath: /run/secrets/kafka, readOnly: true }
            - { name: page, mountPath: /run/secrets/page, readOnly: true }
      volumes:
        - name: kafka
          secret: { secretName: zms-operator-kafka, defaultMode: 0440 }
        - name: page
          secret: { secretName: zms-page, defaultMode: 0440 }
---
apiVersion: v1
kind: Service
metadata:
  name: zmsctl-serve
spec:
  selector: { app: zmsctl-serve }
  # No replica is ready while ZooKeeper is down, and the page is needed most then.
  publishNotReadyAddresses: true
  # Each replica has its own charts.
  sessionAffinity: ClientIP
  ports:
    - { name: http, port: 9480, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zmsctl-serve
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: zmsctl-serve }
