# A cluster of three members, for Kubernetes 1.28 or later. docs/operating/deployment.md explains it.
apiVersion: v1
kind: Namespace
metadata:
  name: orders
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: member
  namespace: orders
data:
  member.toml: |
    directory = "/data/node"
    hosts = [
      "member-0.members.orders.svc.cluster.local",
      "member-1.members.orders.svc.cluster.local",
      "member-2.members.orders.svc.cluster.local",
    ]
    snapshot_log_length = "1g"
    keep_snapshots = 3

    [properties]
    "coracle.monitor.address" = "0.0.0.0:9880"
    "coracle.monitor.event.format" = "json"
---
apiVersion: v1
kind: Service
metadata:
  name: members
  namespace: orders
spec:
  clusterIP: None
  # Members become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {app: member}
  ports:
    - {name: monitor, port: 9880}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: member
  namespace: orders
spec:
  podSelector:
    matchLabels: {app: member}
  policyTypes: [Ingress]
  ingress:
    # Members and clients also use ports that the system chooses.
    - from:
        - podSelector:
            matchLabels: {app: member}
        - namespaceSelector: {}
          podSelector:
            matchLabels: {orders-client: "true"}
      ports:
        - {protocol: UDP}
    - ports:
        - {protocol: TCP, port: 9880}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: member
  namespace: orders
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: member}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: member
  namespace: orders
spec:
  serviceName: members
  replicas: 3
  # No member becomes ready alone, so all must start together.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {app: member}
  template:
    metadata:
      labels: {app: member}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: member}
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: node
          # Replace this by the name of the image in your registry.
          image: coracle:0.1.0
          args:
            - node
            - --config=/etc/coracle/member.toml
            - --member-id=$(MEMBER_ID)
            - --key-file=/etc/coracle-keys/member-$(MEMBER_ID).key
          env:
            - name: MEMBER_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          ports:
            - {name: monitor, containerPort: 9880}
          startupProbe:
            httpGet: {path: /health, port: monitor}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /health, port: monitor}
          readinessProbe:
            httpGet: {path: /ready, port: monitor}
            periodSeconds: 2
          resources:
            requests: {cpu: "2", memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: configuration, mountPath: /etc/coracle}
            - {name: keys, mountPath: /etc/coracle-keys}
            - {name: shared-memory, mountPath: /dev/shm}
      volumes:
        - name: configuration
          configMap: {name: member}
        - name: keys
          secret: {secretName: member-keys, defaultMode: 0440}
        - name: shared-memory
          emptyDir: {medium: Memory, sizeLimit: 512Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
