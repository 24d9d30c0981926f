# Three nodes, each broker and controller: survives the loss of any one of them. Kubernetes 1.28 or later.
#   kubectl apply --filename deploy/kubernetes/klamm.yaml          into the namespace of the context, or --namespace NAME
#   kubectl apply --filename deploy/kubernetes/rollout-guard.yaml  once per cluster, from Kubernetes 1.30 on
#   kubectl rollout status statefulset/klamm
# Clients in the cluster   klamm:9092 (from other namespaces klamm.NAMESPACE.svc:9092)
# A command                kubectl exec klamm-0 -- klamm topic list
# What must be adapted: the image, and the size and class of the volumes. See docs/guide/kubernetes.md.

# Who the nodes are: one name for each, klamm-0.klamm-nodes to klamm-2.klamm-nodes.
apiVersion: v1
kind: Service
metadata:
  name: klamm-nodes
  labels: {app.kubernetes.io/name: klamm}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready, and clients the ones that others speak of.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: klamm}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9190, targetPort: grpc}
    - {name: http, port: 7080, targetPort: http}
---
# Where clients begin: any node that is ready. It tells them the nodes' own names.
apiVersion: v1
kind: Service
metadata:
  name: klamm
  labels: {app.kubernetes.io/name: klamm}
spec:
  selector: {app.kubernetes.io/name: klamm}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    # The schema registry and the console.
    - {name: http, port: 7080, targetPort: http}
---
# One node at a time may be taken away, and none while another is not ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: klamm
  labels: {app.kubernetes.io/name: klamm}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: klamm}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: klamm
  labels: {app.kubernetes.io/name: klamm}
spec:
  serviceName: klamm-nodes
  replicas: 3
  # The first start needs all three: they found the quorum together.
  podManagementPolicy: Parallel
  # One pod at a time. Without rollout-guard.yaml, a rollout goes on even while a pod with a lower number is down.
  updateStrategy:
    type: RollingUpdate
    # With this field, a pod that is deleted during a rollout comes back with the new template.
    rollingUpdate: {partition: 0}
  # A new pod has a new address. The rollout waits until the old one has expired from the clients' DNS caches.
  minReadySeconds: 35
  selector:
    matchLabels: {app.kubernetes.io/name: klamm}
  template:
    metadata:
      labels: {app.kubernetes.io/name: klamm}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7080"
        prometheus.io/path: /metrics
    spec:
      # Variables for a service named klamm would begin with KLAMM_ and be taken for settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: klamm}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: klamm}
      containers:
        - name: klamm
          # Give each image a new tag: Kubernetes does not notice that a tag has moved.
          image: klamm:0.1.5
          args: [server]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The number in the pod's name: klamm-0 is node 0, for ever.
            - name: KLAMM_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: KLAMM_CONTROLLERS
              value: 0@klamm-0.klamm-nodes:9190,1@klamm-1.klamm-nodes:9190,2@klamm-2.klamm-nodes:9190
            - name: KLAMM_LISTENERS
              value: CLUSTER://0.0.0.0:9092
            # Known to every pod of the cluster, in whichever namespace.
            - name: KLAMM_ADVERTISED_LISTENERS
              value: CLUSTER://$(POD_NAME).klamm-nodes.$(POD_NAMESPACE).svc:9092
            # The console and metadata backups are served only under names that the node knows.
            - name: KLAMM_HTTP_NAMES
              value: klamm,klamm.$(POD_NAMESPACE),klamm.$(POD_NAMESPACE).svc,klamm.$(POD_NAMESPACE).svc.cluster.local
            - name: KLAMM_LOG_FORMAT
              value: json
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: grpc, containerPort: 9190}
            - {name: http, containerPort: 7080}
          # The probes read the variables above, so they work with and without TLS on the HTTP port. If the node gets
          # --config, pass the same flag to both probes.
          #
          # The node serves clients, has caught up, and its peers reach it: a rollout and an eviction go on when it
          # could take over. Without an active controller it stays ready, or the service klamm would lose all nodes at once.
          readinessProbe:
            exec: {command: [klamm, healthcheck, --available]}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          # The process works. A missing quorum, a stalled disk or an hour of looking through logs is not mended by a restart.
          livenessProbe:
            exec: {command: [klamm, healthcheck, --live]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/klamm
  # Kept when the set is deleted or made smaller: they are the records.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: klamm}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
