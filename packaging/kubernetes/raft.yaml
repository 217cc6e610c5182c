# A cluster of three: kubectl apply -f packaging/kubernetes/raft.yaml
#
# Clients need an access token. The pods start once the Secret raft-token has the root token. The nodes have no TLS.
# docs/operations/deployment.md shows how to create the Secret, and how to give the nodes certificates.
# Make every change in this file: the next apply would undo `kubectl scale`, and conflict with `kubectl set env`.
apiVersion: v1
kind: Service
metadata:
  name: raft
  labels: { app: raft }
spec:
  # For clients: only nodes that are ready.
  selector: { app: raft }
  ports: [{ name: http, port: 12000 }]
---
apiVersion: v1
kind: Service
metadata:
  name: raft-members
  labels: { app: raft }
spec:
  # For the members, which must find each other before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: raft }
  ports: [{ name: http, port: 12000 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raft
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: raft } }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: raft
spec:
  podSelector: { matchLabels: { app: raft } }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: { matchLabels: { app: raft } }
        - podSelector: { matchLabels: { raft-client: "true" } }
      ports: [{ port: 12000 }]
    - from:
        # Prometheus, in the namespace monitoring.
        - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } }
          podSelector: { matchLabels: { app.kubernetes.io/name: prometheus } }
      ports: [{ port: 12100 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raft
spec:
  serviceName: raft-members
  # Before you change this, read "Scale up" or "Scale down" in docs/operations/deployment.md.
  replicas: 3
  # A new cluster forms only once all members have met, so none may wait for another to be ready.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: raft } }
  template:
    metadata:
      labels: { app: raft }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "12100" }
    spec:
      terminationGracePeriodSeconds: 30
      # With the container's own, this is what the profile "restricted" of Kubernetes asks for.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: raft } } }
      containers:
        - name: raft
          # Use a version tag: a host does not pull an image again whose tag it has.
          image: raft-server:latest
          imagePullPolicy: IfNotPresent
          args: ["$(NODE_ID)", "12000"]
          env:
            - { name: NODE_ID, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            # With only IPv6, use "::" here, and "[::]:12100" for the metrics.
            - { name: RAFT_HOST, value: 0.0.0.0 }
            - { name: RAFT_TOKEN_FILE, value: /etc/raft-token/token }
            # Metrics and health checks, without a token.
            - { name: RAFT_METRICS_ADDRESS, value: "0.0.0.0:12100" }
            # The store's quota and the buffers. If you raise them, raise the memory below:
            # see docs/reference/limits.md#memory.
            - { name: RAFT_MAX_STORE_MIB, value: "256" }
            - { name: RAFT_MAX_KEYS, value: "500000" }
            - { name: RAFT_MAX_BUFFER_MIB, value: "64" }
            # A Service keeps routing to a terminating pod for a moment.
            - { name: RAFT_DRAIN_DELAY, value: 5s }
            # For the CLI in kubectl exec. Without TLS, it sends its token only to these addresses.
            - name: RAFT_ENDPOINTS
              value: raft-0.raft-members:12000,raft-1.raft-members:12000,raft-2.raft-members:12000
            - name: RAFT_PEERS
              value: raft-0=raft-0.raft-members:12000,raft-1=raft-1.raft-members:12000,raft-2=raft-2.raft-members:12000
          ports: [{ name: http, containerPort: 12000 }, { name: metrics, containerPort: 12100 }]
          # A node that has failed ends by itself. So it is enough that the port answers. A probe that asks the node
          # would restart all of them once their certificates have expired.
          livenessProbe:
            tcpSocket: { port: 12000 }
            failureThreshold: 6
          # A command, because Kubernetes itself can show no certificate to a node that wants one.
          readinessProbe:
            exec: { command: [raft-server, client, probe, ready, --endpoints, "127.0.0.1:12000", --timeout, "1500"] }
            timeoutSeconds: 3
            periodSeconds: 5
          # A node with a long log reads it before it serves.
          startupProbe:
            tcpSocket: { port: 12000 }
            periodSeconds: 5
            failureThreshold: 120
          # A member holds the store twice while it catches up from a snapshot.
          resources: { requests: { cpu: 500m, memory: 1536Mi }, limits: { memory: 1536Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/raft }
            - { name: token, mountPath: /etc/raft-token, readOnly: true }
      volumes:
        - name: token
          secret: { secretName: raft-token, items: [{ key: token, path: token }] }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
