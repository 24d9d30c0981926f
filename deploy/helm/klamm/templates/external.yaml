{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- range until (int .Values.brokers) }}
{{- $pod := printf "%s-%d" (include "klamm.name" $) . }}
{{- $dns := dict "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $pod $external.domain) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "klamm.labels" $ | nindent 4 }}
  annotations: {{- merge $dns $external.annotations | toYaml | nindent 4 }}
spec:
  type: LoadBalancer
  # Preserves the client's address for ACLs and quotas.
  externalTrafficPolicy: Local
  # A broker may lead some partitions while it catches up on others.
  publishNotReadyAddresses: true
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: kafka, port: {{ $external.port }}, targetPort: external}
{{- end }}
{{- end }}
