# Adds an S3 server to compose.yaml, for tiered storage and for backups that lose at most a minute.
#   docker compose --file deploy/compose.yaml --file deploy/compose.bucket.yaml up --detach --wait
# The keys are examples, and the server runs beside the cluster. A real backup needs a store that outlives the nodes.

x-bucket: &bucket
  environment:
    KLAMM_BUCKET_URL: s3://klamm/compose
    KLAMM_BUCKET_ENDPOINT: http://s3:8333
    KLAMM_BUCKET_ACCESS_KEY_ID: ${DEPLOY_ACCESS_KEY_ID:-example-key}
    KLAMM_BUCKET_SECRET_ACCESS_KEY: ${DEPLOY_SECRET_ACCESS_KEY:-example-secret}
    KLAMM_CLUSTER_DEFAULTS: klamm.backup.max.loss.ms=60000
  depends_on:
    s3:
      condition: service_healthy

services:
  klamm-1: *bucket
  klamm-2: *bucket
  klamm-3: *bucket

  s3:
    image: ${DEPLOY_S3_IMAGE:-chrislusf/seaweedfs:4.18}
    command: [server, -dir=/data, -s3, -master.peers=none, -master.volumeSizeLimitMB=1024, -volume.max=0]
    environment:
      AWS_ACCESS_KEY_ID: ${DEPLOY_ACCESS_KEY_ID:-example-key}
      AWS_SECRET_ACCESS_KEY: ${DEPLOY_SECRET_ACCESS_KEY:-example-secret}
    # Klamm never creates a bucket, so the health check does.
    healthcheck:
      test:
        - CMD-SHELL
        - echo s3.bucket.list | weed shell | grep -qw klamm || { echo s3.bucket.create -name klamm | weed shell; false; }
      interval: 3s
      timeout: 10s
      retries: 30
    restart: unless-stopped
    volumes:
      - s3:/data

volumes:
  s3:
