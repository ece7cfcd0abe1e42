# Gives the registry one identity for operators and one for services. Running it again is safe.
apiVersion: batch/v1
kind: Job
metadata:
  name: zmsctl-secure
spec:
  # A job cannot change, so it must be gone before a new image is applied.
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: zmsctl
          image: zmsctl
          args: [secure, "--services=services:${file:/run/secrets/zookeeper/password}"]
          envFrom:
            - configMapRef: { name: zms }
          env:
            - name: ZMS_ZK_AUTH
              valueFrom:
                secretKeyRef: { name: zms-zookeeper, key: auth }
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: zookeeper, mountPath: /run/secrets/zookeeper, readOnly: true }
      volumes:
        - name: zookeeper
          secret: { secretName: zms-services-zookeeper, defaultMode: 0440 }
