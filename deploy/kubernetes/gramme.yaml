# Three nodes on Kubernetes 1.29 or later. docs/kubernetes.md says how to make the image and the Secrets.
#
# The nodes are named gramme-0 to gramme-2, as a StatefulSet names its pods. The Secret of each node holds the directory
# that `gramme cluster init` wrote for it.

# Clients connect to this name. Only nodes that are ready are behind it.
apiVersion: v1
kind: Service
metadata:
  name: gramme
  labels: { app: gramme }
spec:
  selector: { app: gramme }
  ports:
    - { name: http, port: 7400 }
    - { name: redis, port: 7401 }
---
# Gives each node a name of its own, such as gramme-0.gramme-peers. Nodes must find one another before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: gramme-peers
  labels: { app: gramme }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: gramme }
  ports:
    - { name: peer, port: 7402 }
---
# Lets Kubernetes empty a machine only while the other two nodes are up.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gramme
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: gramme }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gramme
  labels: { app: gramme }
spec:
  serviceName: gramme-peers
  replicas: 3
  # All nodes start at once: a node alone has nothing to wait for. Updates still go from one to the next.
  podManagementPolicy: Parallel
  # A restarted node first hears from the others what it missed. Only then may the next one stop.
  minReadySeconds: 10
  selector:
    matchLabels: { app: gramme }
  template:
    metadata:
      labels: { app: gramme }
    spec:
      # The drain of 15 s below, and 30 s for the rest of the stop.
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: gramme }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: gramme }
      # All pods share this template, so each must mount all three Secrets. Only this sidecar does, and it opens no port. It keeps a copy
      # of the node's own files current; a mount with `subPathExpr` would never see a renewed certificate.
      initContainers:
        - name: own-files
          image: busybox:1.37
          restartPolicy: Always
          command:
            - sh
            - -ec
            - |
              trap exit TERM
              umask 077
              mkdir -p "/etc/gramme/$POD_NAME"
              while true; do
                for file in "/secrets/$POD_NAME"/*; do
                  copy="/etc/gramme/$POD_NAME/${file##*/}"
                  cmp -s "$file" "$copy" || { cp "$file" /etc/gramme/next && mv -f /etc/gramme/next "$copy"; }
                done
                touch /etc/gramme/copied
                sleep 2
              done
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          startupProbe:
            exec: { command: [test, -e, /etc/gramme/copied] }
            periodSeconds: 1
            failureThreshold: 30
          resources:
            requests: { cpu: 10m, memory: 16Mi }
            limits: { memory: 16Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: own-files, mountPath: /etc/gramme }
            - { name: gramme-0, mountPath: /secrets/gramme-0, readOnly: true }
            - { name: gramme-1, mountPath: /secrets/gramme-1, readOnly: true }
            - { name: gramme-2, mountPath: /secrets/gramme-2, readOnly: true }
      containers:
        - name: gramme
          # Yours: write the name here under which you have pushed the image.
          image: registry.example/gramme:0.5.0
          args: ["server", "--config", "/etc/gramme/$(POD_NAME)/gramme.toml"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            # All addresses of the pod, of IPv4 and of IPv6.
            - name: GRAMME_LISTEN__HTTP
              value: "[::]:7400"
            - name: GRAMME_LISTEN__RESP
              value: "[::]:7401"
            - name: GRAMME_LISTEN__PEER
              value: "[::]:7402"
            - name: GRAMME_STORAGE__DATA_DIR
              value: "/var/lib/gramme/data"
            - name: GRAMME_TLS__CLIENTS
              value: required
            # Otherwise a node starts a shard for each core of its machine, whatever CPU it requests.
            - name: GRAMME_SERVER__SHARDS
              value: "1"
            # Kubernetes needs a few seconds to send clients elsewhere.
            - name: GRAMME_SERVER__DRAIN_SECONDS
              value: "15"
          ports:
            - { name: http, containerPort: 7400 }
            - { name: redis, containerPort: 7401 }
            - { name: peer, containerPort: 7402 }
          startupProbe: # A store that was not closed cleanly may take minutes to open.
            httpGet: { path: /livez, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/gramme }
            - { name: own-files, mountPath: /etc/gramme, readOnly: true }
      volumes:
        - { name: own-files, emptyDir: { medium: Memory, sizeLimit: 4Mi } }
        - { name: gramme-0, secret: { secretName: gramme-0, defaultMode: 0440 } }
        - { name: gramme-1, secret: { secretName: gramme-1, defaultMode: 0440 } }
        - { name: gramme-2, secret: { secretName: gramme-2, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
