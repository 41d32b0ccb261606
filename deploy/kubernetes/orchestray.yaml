# Three raft nodes in one namespace:
#   orchestray template kubernetes >orchestray.yaml     # then set the image and DiscoverySeeds
#   kubectl apply -n NAMESPACE -f orchestray.yaml
#
# First create the secrets, with your own values:
#   orchestray certificates tls orchestray orchestray.NAMESPACE.svc \
#     orchestray-0.orchestray-nodes orchestray-1.orchestray-nodes orchestray-2.orchestray-nodes
#   kubectl create secret generic orchestray-tls -n NAMESPACE \
#     --from-file=tls/ca.pem --from-file=tls/node.pem --from-file=tls/node.key
#   kubectl create secret generic orchestray -n NAMESPACE \
#     --from-literal=raft-secret="$(openssl rand -hex 24)" --from-literal=password=PASSWORD_ON_THE_MYSQL_SERVERS \
#     --from-literal=api-password=PASSWORD_OF_THE_USER_DBA
apiVersion: v1
kind: ConfigMap
metadata:
  name: orchestray
  labels: { app.kubernetes.io/name: orchestray }
data:
  orchestray.conf.json: |
    {
      "BackendDB": "sqlite",
      "SQLite3DataFile": "/var/lib/orchestray/orchestray.db",
      "ListenAddress": ":3000",
      "AuthenticationMethod": "basic",
      "HTTPAuthUser": "dba",
      "HTTPAuthPassword": "${ORCHESTRAY_API_PASSWORD}",
      "UseSSL": true,
      "SSLCertFile": "/etc/orchestray-tls/node.pem",
      "SSLPrivateKeyFile": "/etc/orchestray-tls/node.key",
      "SSLCAFile": "/etc/orchestray-tls/ca.pem",
      "RaftEnabled": true,
      "RaftDataDir": "/var/lib/orchestray/raft",
      "RaftBind": "[::]",
      "RaftNodes": ["orchestray-0.orchestray-nodes", "orchestray-1.orchestray-nodes", "orchestray-2.orchestray-nodes"],
      "RaftSecret": "${ORCHESTRAY_RAFT_SECRET}",
      "MySQLTopologyUser": "orchestray",
      "MySQLTopologyPassword": "${ORCHESTRAY_PASSWORD}",
      "DiscoverySeeds": [],
      "RecoverMasterClusterFilters": ["*"]
    }
---
# A headless service, whose DNS names let the nodes find each other
apiVersion: v1
kind: Service
metadata:
  name: orchestray-nodes
  labels: { app.kubernetes.io/name: orchestray }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a node needs the others before it is ready
  selector: { app.kubernetes.io/name: orchestray }
  ports:
    - { name: http, port: 3000 }
    - { name: raft, port: 10008 }
---
# Every node serves reads, and forwards changes to the leader. Without a majority no pod is ready: read through
# orchestray-nodes. publishNotReadyAddresses would also send clients to the pod of a lost host.
apiVersion: v1
kind: Service
metadata:
  name: orchestray
  labels: { app.kubernetes.io/name: orchestray }
spec:
  selector: { app.kubernetes.io/name: orchestray }
  ports:
    - { name: http, port: 3000 }
---
# Only the members may connect to the raft port. Add `from` to the first rule to restrict the API too.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: orchestray
  labels: { app.kubernetes.io/name: orchestray }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: orchestray }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 3000 }]
    - from: [{ podSelector: { matchLabels: { app.kubernetes.io/name: orchestray } } }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orchestray
  labels: { app.kubernetes.io/name: orchestray }
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app.kubernetes.io/name: orchestray }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orchestray
  labels: { app.kubernetes.io/name: orchestray }
spec:
  serviceName: orchestray-nodes
  replicas: 3
  minReadySeconds: 15 # a member is reported ready for its first 5 s, before an election can have ended
  podManagementPolicy: Parallel # raft needs all pods for its first start
  # A rolling update of parallel pods deletes one even while another is down, which loses the majority
  updateStrategy:
    type: OnDelete
    rollingUpdate: null # lets `kubectl apply` remove the default from an existing StatefulSet
  selector:
    matchLabels: { app.kubernetes.io/name: orchestray }
  template:
    metadata:
      labels: { app.kubernetes.io/name: orchestray }
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext: # on OpenShift, remove the three ids
        runAsNonRoot: true
        runAsUser: 990
        runAsGroup: 990
        fsGroup: 990
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity: # needs three hosts; remove it to try the manifest on one
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app.kubernetes.io/name: orchestray } }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app.kubernetes.io/name: orchestray } }
      containers:
        - name: orchestray
          image: orchestray:0.6.0 # add your registry, or load the image on each host
          imagePullPolicy: IfNotPresent
          env:
            - name: ORCHESTRAY_RAFT_SECRET
              valueFrom: { secretKeyRef: { name: orchestray, key: raft-secret } }
            - name: ORCHESTRAY_PASSWORD
              valueFrom: { secretKeyRef: { name: orchestray, key: password } }
            - name: ORCHESTRAY_API_PASSWORD
              valueFrom: { secretKeyRef: { name: orchestray, key: api-password } }
          ports:
            - { name: http, containerPort: 3000 }
            - { name: raft, containerPort: 10008 }
          # These paths need no password and no URLPrefix.
          # With StatusOUVerify, use exec: { command: [orchestray, health] } instead, and --ready for readiness.
          startupProbe:
            httpGet: { path: /health/live, port: http, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 60
          readinessProbe: # /health/live would also succeed on a member that is locked out of raft
            httpGet: { path: /health/ready, port: http, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe: # a node restarts its own actors; this covers a node that cannot
            httpGet: { path: /health/live, port: http, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: { cpu: 250m, memory: 768Mi }
            limits: { memory: 1536Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/orchestray, readOnly: true }
            - { name: tls, mountPath: /etc/orchestray-tls, readOnly: true }
            - { name: data, mountPath: /var/lib/orchestray }
            - { name: tmp, mountPath: /tmp }
            - { name: shm, mountPath: /dev/shm }
      volumes:
        - { name: configuration, configMap: { name: orchestray } }
        - { name: tls, secret: { secretName: orchestray-tls, defaultMode: 288 } } # mode 440
        - { name: tmp, emptyDir: { sizeLimit: 2Gi } }
        - { name: shm, emptyDir: { medium: Memory, sizeLimit: 256Mi } }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi
