{{- if .Values.disruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "klamm.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  # Any two nodes may hold replicas of the same partition.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "klamm.labels" . | nindent 6 }}
{{- end }}
