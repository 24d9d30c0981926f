{{- include "klamm.validate" . }}
{{- $settings := include "klamm.settings" . | fromYaml }}
{{- range $key, $value := .Values.settings }}
  {{- $_ := set $settings (replace "." "_" $key) $value }}
{{- end }}
{{- $annotations := deepCopy .Values.podAnnotations }}
{{- if not .Values.serviceMonitor.enabled }}
  {{- $scheme := include "klamm.tls" . | empty | ternary "http" "https" }}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/scheme" $scheme) }}
  {{- $_ := merge $annotations (dict "prometheus.io/port" "7080" "prometheus.io/path" "/metrics") }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "klamm.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "klamm.name" . }}-nodes
  replicas: {{ .Values.brokers }}
  # The first start needs all controllers.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # With this field, a pod that is deleted during a rollout comes back with the new template.
    rollingUpdate: {partition: 0}
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 35 }}
  selector:
    matchLabels: {{- include "klamm.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "klamm.labels" . | nindent 8 }}
      annotations: {{- toYaml $annotations | nindent 8 }}
    spec:
      # Variables such as KLAMM_SERVICE_HOST would be read as unknown settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: 60
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- if .Values.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "klamm.labels" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.racks.enabled | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "klamm.labels" . | nindent 14 }}
      containers:
        - name: klamm
          image: {{ include "klamm.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [server]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: KLAMM_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            {{- if .Values.racks.enabled }}
            - name: KLAMM_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['{{ .Values.racks.podLabel }}']
            {{- end }}
            {{- with .Values.auth.secretName }}
            - name: KLAMM_INITIAL_USERS
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: users}
            {{- end }}
            {{- with (.Values.bucket | default dict).secretName }}
            - name: KLAMM_BUCKET_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: AWS_ACCESS_KEY_ID}
            - name: KLAMM_BUCKET_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: AWS_SECRET_ACCESS_KEY}
            {{- end }}
            {{- range $key, $value := $settings }}
            {{- /* Without toJson, Helm would print large numbers with an exponent. */}}
            - name: KLAMM_{{ upper $key }}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: grpc, containerPort: 9190}
            - {name: http, containerPort: 7080}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
          # A rollout or an eviction waits until the previous pod has caught up and its peers reach it.
          readinessProbe:
            exec: {command: [klamm, healthcheck, --available]}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          livenessProbe:
            exec: {command: [klamm, healthcheck, --live]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            {{- range include "klamm.disks" . | splitList " " }}
            - {name: {{ . }}, mountPath: {{ replace "data" "/var/lib/klamm" . }}}
            {{- end }}
            {{- if include "klamm.journalSize" . }}
            - {name: journal, mountPath: /var/lib/klamm-journal}
            {{- end }}
            {{- if include "klamm.tls" . }}
            - {name: tls, mountPath: /etc/klamm/tls, readOnly: true}
            {{- end }}
            {{- if .Values.auth.secretName }}
            - {name: auth, mountPath: /etc/klamm/auth, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or (include "klamm.tls" .) .Values.extraVolumes }}
      volumes:
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- with $prefix := .Values.tls.secretPrefix }}
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ $prefix }}-0, items: [{key: ca.crt, path: ca.pem}]}
              {{- /* A change of this list restarts the pods, so it grows in steps of 16 nodes. */}}
              {{- range until (div (add $.Values.brokers 15) 16 | mul 16 | int) }}
              - secret:
                  name: {{ $prefix }}-{{ . }}
                  optional: {{ ge . (int $.Values.controllers) }}
                  items: [{key: tls.crt, path: node-{{ . }}.pem}, {key: tls.key, path: node-{{ . }}.key}]
              {{- end }}
        {{- end }}
        {{- with .Values.auth.secretName }}
        - name: auth
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    {{- range include "klamm.disks" . | splitList " " }}
    - metadata:
        name: {{ . }}
        labels: {{- include "klamm.labels" $ | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.storage.size | quote }}
    {{- end }}
    {{- with include "klamm.journalSize" . }}
    - metadata:
        name: journal
        labels: {{- include "klamm.labels" $ | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.journal.className | default $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote . }}
    {{- end }}
