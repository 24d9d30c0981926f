# Three nodes, each broker and controller: survives the loss of any one of them.
#   docker compose --file deploy/compose.yaml up --detach --wait        (or scripts/compose-up, also with compose 1.29)
# From this machine    localhost:9092,localhost:9093,localhost:9094
# From its network     klamm-1:29092,klamm-2:29092,klamm-3:29092
# With Prometheus (localhost:9090) and Grafana (localhost:3000): --profile monitoring
# A command:           docker compose --file deploy/compose.yaml run --rm cli topic list
# Variables change what others may hold already: DEPLOY_IMAGE, DEPLOY_PORT_1 to 3 (Kafka), DEPLOY_HTTP_PORT_1 to 3.
# DEPLOY_PROFILE=release builds an optimised image, for benchmarks and real load.

x-node: &node
  image: ${DEPLOY_IMAGE:-klamm:latest}
  restart: unless-stopped
  # SIGTERM moves leaders to other nodes and closes the logs; it takes far less.
  stop_grace_period: 60s

x-settings: &settings
  KLAMM_CONTROLLERS: 1@klamm-1:9190,2@klamm-2:9190,3@klamm-3:9190

services:
  # HOST: the same port inside and outside, because clients dial what they are told. NETWORK: for other containers.
  klamm-1:
    <<: *node
    # The other services use this image too. Concurrent builds of one tag can fail.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        PROFILE: ${DEPLOY_PROFILE:-quick}
    environment:
      <<: *settings
      KLAMM_NODE_ID: "1"
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_1:-9092},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_1:-9092},NETWORK://klamm-1:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_1:-9092}:${DEPLOY_PORT_1:-9092}
      - 127.0.0.1:${DEPLOY_HTTP_PORT_1:-7080}:7080
    volumes:
      - klamm-1:/var/lib/klamm

  klamm-2:
    <<: *node
    environment:
      <<: *settings
      KLAMM_NODE_ID: "2"
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_2:-9093},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_2:-9093},NETWORK://klamm-2:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_2:-9093}:${DEPLOY_PORT_2:-9093}
      - 127.0.0.1:${DEPLOY_HTTP_PORT_2:-7081}:7080
    volumes:
      - klamm-2:/var/lib/klamm

  klamm-3:
    <<: *node
    environment:
      <<: *settings
      KLAMM_NODE_ID: "3"
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_3:-9094},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_3:-9094},NETWORK://klamm-3:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_3:-9094}:${DEPLOY_PORT_3:-9094}
      - 127.0.0.1:${DEPLOY_HTTP_PORT_3:-7082}:7080
    volumes:
      - klamm-3:/var/lib/klamm

  # The commands, inside the network: run, not started with the others.
  cli:
    image: ${DEPLOY_IMAGE:-klamm:latest}
    profiles: [cli]
    entrypoint: [klamm, --bootstrap, "klamm-1:29092,klamm-2:29092,klamm-3:29092"]
    command: [cluster, describe]
    healthcheck:
      disable: true

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [monitoring]
    ports:
      - 127.0.0.1:${DEPLOY_PROMETHEUS_PORT:-9090}:9090
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [monitoring]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    ports:
      - 127.0.0.1:${DEPLOY_GRAFANA_PORT:-3000}:3000
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/var/lib/grafana/dashboards:ro
      - grafana:/var/lib/grafana

volumes:
  klamm-1:
  klamm-2:
  klamm-3:
  prometheus:
  grafana:
