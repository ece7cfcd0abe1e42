apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zk
spec:
  serviceName: zk
  replicas: 3
  # A server is ready only in a quorum, so the pods must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: zk }
  template:
    metadata:
      labels: { app: zk }
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: zk }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: zk }
      containers:
        - name: zookeeper
          image: zookeeper:3.9.6
          # The image's entry point writes to the root file system, and cannot derive the server's id.
          command:
            - bash
            - -ec
            - |
              expr "${HOSTNAME##*-}" + 1 >/data/myid
              exec java -Xmx512m -XX:+ExitOnOutOfMemoryError -Dsun.net.inetaddr.ttl=5 -cp 'lib/*:/conf' \
                org.apache.zookeeper.server.quorum.QuorumPeerMain /etc/zookeeper/zoo.cfg
          ports:
            - { name: client, containerPort: 2181 }
            - { name: quorum, containerPort: 2888 }
            - { name: election, containerPort: 3888 }
          livenessProbe:
            exec:
              command: [bash, -ec, "exec 3<>/dev/tcp/127.0.0.1/2181; echo ruok >&3; grep -q imok <&3"]
            initialDelaySeconds: 60
            timeoutSeconds: 5
          readinessProbe:
            exec:
              command: [bash, -ec, "exec 3<>/dev/tcp/127.0.0.1/2181; echo srvr >&3; grep ^Mode <&3"]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: { cpu: 250m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: settings, mountPath: /etc/zookeeper, readOnly: true }
      volumes:
        - name: settings
          configMap: { name: zk }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 5Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: zk
spec:
  clusterIP: None
  selector: { app: zk }
  # The servers must find each other before any of them is ready.
  publishNotReadyAddresses: true
  ports:
    - { name: client, port: 2181, targetPort: client }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zk
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: zk }
---
# The servers do not authenticate each other, so other pods may reach only the client port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: zk
spec:
  podSelector:
    matchLabels: { app: zk }
  ingress:
    - ports: [{ port: client }]
    - from:
        - podSelector:
            matchLabels: { app: zk }
