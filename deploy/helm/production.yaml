# Example values for a secured cluster. docs/guide/kubernetes.md shows how to create the two Secrets.
brokers: 4
storage:
  size: 500Gi
racks:
  enabled: true
tls:
  secretName: klamm-tls
auth:
  secretName: klamm-users
external:
  enabled: true
  domain: kafka.example
serviceMonitor:
  enabled: true
settings:
  disk_low_bytes: 53687091200
