# The service of examples/axum_orders.rs.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  replicas: 2
  selector:
    matchLabels: { app: orders }
  template:
    metadata:
      labels: { app: orders }
    spec:
      # The service takes up to 25 s to finish its requests and handlers, commit and flush.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: orders
          image: zms-orders
          ports:
            - { name: http, containerPort: 8080 }
          envFrom:
            - configMapRef: { name: zms }
          env:
            - name: ZMS_ZK_AUTH
              value: "services:${file:/run/secrets/zookeeper/password}"
            - name: ZMS_INSTANCE
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: ZMS_STATE_DIR
              value: /var/lib/zms
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: { path: /livez, port: http }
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
            - { name: zookeeper, mountPath: /run/secrets/zookeeper, readOnly: true }
            - { name: state, mountPath: /var/lib/zms }
      volumes:
        - name: kafka
          secret: { secretName: orders-kafka, defaultMode: 0440 }
        - name: zookeeper
          secret: { secretName: zms-services-zookeeper, defaultMode: 0440 }
        # The snapshot lets a container restart while ZooKeeper is down. A new pod needs a persistent volume
        # for that.
        - name: state
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: orders
spec:
  selector: { app: orders }
  ports:
    - { name: http, port: 80, targetPort: http }
