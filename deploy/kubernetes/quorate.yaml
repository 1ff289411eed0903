# Three nodes with automatic failover. deploy/README.md has the commands that start them.

# For clients: every node takes reads and writes.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: { app: quorate }
spec:
  selector: { app: quorate }
  # A transaction over HTTP continues on the node where it began.
  sessionAffinity: ClientIP
  ports:
    - { name: http, port: 3380 }
    - { name: grpc, port: 3322 }
---
# Gives each node a name that stays when its address changes, such as quorate-0.quorate-nodes. Nodes find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes
  labels: { app: quorate }
spec:
  selector: { app: quorate }
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - { name: http, port: 3380 }
    - { name: grpc, port: 3322 }
---
# Writes need two of the three nodes.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: quorate }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate-nodes
  replicas: 3
  podManagementPolicy: Parallel
  # During an update, each node gets time to catch up before the next one restarts.
  minReadySeconds: 15
  selector:
    matchLabels: { app: quorate }
  template:
    metadata:
      labels: { app: quorate }
    spec:
      # Otherwise Kubernetes sets QUORATE_PORT to the address of the service.
      enableServiceLinks: false
      # At least 10 s longer than drain-delay and drain-timeout together.
      terminationGracePeriodSeconds: 60
      # The command below replaces the init process of the image, so the pause container reaps orphaned processes.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        # Otherwise each mount makes all files accessible to the group, including private keys.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: quorate }
      containers:
        - name: quorate
          image: quorate
          # The first node creates the cluster, once. From then on there is a token, with which every node with an empty disk joins.
          # Without the token, it waits for it if the service has other nodes: they are the cluster.
          command: [sh, -c]
          args:
            - |
              if [ -e "$QUORATE_DIR/quorate.json" ]; then exec quorate server --json; fi
              has_others() {
                timeout 5 node -e 'net.connect(3380, "quorate", process.exit).on("error", () => process.exit(1))'
              }
              if [ "$POD_NAME" = quorate-0 ] && [ ! -e /etc/quorate/token ] && ! has_others; then
                exec quorate cluster create --json
              fi
              trap exit TERM
              until [ -e /etc/quorate/token ]; do sleep 1; done
              exec quorate cluster join quorate --json --join-token-file /etc/quorate/token
          ports:
            - { name: http, containerPort: 3380 }
            - { name: grpc, containerPort: 3322 }
            - { name: etcd-client, containerPort: 2379 }
            - { name: etcd-peer, containerPort: 2380 }
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: QUORATE_DIR, value: /var/lib/quorate/data }
            - { name: QUORATE_NODE_NAME, value: $(POD_NAME) }
            - { name: QUORATE_ADVERTISE_ADDRESS, value: $(POD_NAME).quorate-nodes }
            # For clients: the name of the service.
            - { name: QUORATE_TLS_NAMES, value: quorate }
            # Services stop sending connections in this time.
            - { name: QUORATE_DRAIN_DELAY, value: 5s }
          startupProbe:
            httpGet: { scheme: HTTPS, port: http, path: /liveness }
            periodSeconds: 2
            # An hour, because nodes also wait for the token in this time.
            failureThreshold: 1800
          livenessProbe:
            httpGet: { scheme: HTTPS, port: http, path: /liveness }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { scheme: HTTPS, port: http, path: /readiness }
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: { cpu: 500m, memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: secret, mountPath: /etc/quorate, readOnly: true }
      volumes:
        - name: secret
          # Made when the first node is ready; until then the others wait.
          secret: { secretName: quorate, defaultMode: 0440, optional: true }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
