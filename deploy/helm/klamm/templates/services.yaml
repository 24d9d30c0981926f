# Gives each node a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "klamm.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "klamm.labels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9190, targetPort: grpc}
    - {name: http, port: 7080, targetPort: http}
---
# The bootstrap address, the schema registry and the console.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "klamm.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  selector: {{- include "klamm.labels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 7080, targetPort: http}
