# Three controllers and five brokers: the roles apart, as in a larger cluster.
#   docker compose --file deploy/compose.large.yaml --project-name klamm-large up --detach --wait
#   (or scripts/compose-up --file deploy/compose.large.yaml --project-name klamm-large, also with compose 1.29)
# From this machine    localhost:9092 to localhost:9096
# From its network     klamm-1:29092 to klamm-5:29092
# A command:           docker compose --file deploy/compose.large.yaml --project-name klamm-large run --rm cli topic list
# Variables change what others may hold already: DEPLOY_IMAGE, DEPLOY_PORT_1 to 5.

x-node: &node
  image: ${DEPLOY_IMAGE:-klamm:latest}
  restart: unless-stopped
  # SIGTERM moves leaders to other nodes and closes the logs; it takes far less.
  stop_grace_period: 60s

x-controller: &controller
  KLAMM_ROLES: controller
  KLAMM_CONTROLLERS: 101@controller-1:9190,102@controller-2:9190,103@controller-3:9190

x-broker: &broker
  KLAMM_ROLES: broker
  KLAMM_CONTROLLERS: 101@controller-1:9190,102@controller-2:9190,103@controller-3:9190

services:
  controller-1:
    <<: *node
    # The other services use this image too. Concurrent builds of one tag can fail.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        PROFILE: ${DEPLOY_PROFILE:-quick}
    environment:
      <<: *controller
      KLAMM_NODE_ID: "101"
    volumes:
      - controller-1:/var/lib/klamm

  controller-2:
    <<: *node
    environment:
      <<: *controller
      KLAMM_NODE_ID: "102"
    volumes:
      - controller-2:/var/lib/klamm

  controller-3:
    <<: *node
    environment:
      <<: *controller
      KLAMM_NODE_ID: "103"
    volumes:
      - controller-3:/var/lib/klamm

  # HOST: the same port inside and outside, because clients dial what they are told. NETWORK: for other containers.
  klamm-1:
    <<: *node
    environment:
      <<: *broker
      KLAMM_NODE_ID: "1"
      KLAMM_GRPC_ADVERTISED: klamm-1:9190
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_1:-9092},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_1:-9092},NETWORK://klamm-1:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_1:-9092}:${DEPLOY_PORT_1:-9092}
    volumes:
      - klamm-1:/var/lib/klamm

  klamm-2:
    <<: *node
    environment:
      <<: *broker
      KLAMM_NODE_ID: "2"
      KLAMM_GRPC_ADVERTISED: klamm-2:9190
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_2:-9093},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_2:-9093},NETWORK://klamm-2:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_2:-9093}:${DEPLOY_PORT_2:-9093}
    volumes:
      - klamm-2:/var/lib/klamm

  klamm-3:
    <<: *node
    environment:
      <<: *broker
      KLAMM_NODE_ID: "3"
      KLAMM_GRPC_ADVERTISED: klamm-3:9190
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_3:-9094},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_3:-9094},NETWORK://klamm-3:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_3:-9094}:${DEPLOY_PORT_3:-9094}
    volumes:
      - klamm-3:/var/lib/klamm

  klamm-4:
    <<: *node
    environment:
      <<: *broker
      KLAMM_NODE_ID: "4"
      KLAMM_GRPC_ADVERTISED: klamm-4:9190
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_4:-9095},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_4:-9095},NETWORK://klamm-4:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_4:-9095}:${DEPLOY_PORT_4:-9095}
    volumes:
      - klamm-4:/var/lib/klamm

  klamm-5:
    <<: *node
    environment:
      <<: *broker
      KLAMM_NODE_ID: "5"
      KLAMM_GRPC_ADVERTISED: klamm-5:9190
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_5:-9096},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_5:-9096},NETWORK://klamm-5:29092
    ports:
      - 127.0.0.1:${DEPLOY_PORT_5:-9096}:${DEPLOY_PORT_5:-9096}
    volumes:
      - klamm-5:/var/lib/klamm

  # The commands, inside the network: run, not started with the others.
  cli:
    image: ${DEPLOY_IMAGE:-klamm:latest}
    profiles: [cli]
    entrypoint: [klamm, --bootstrap, "klamm-1:29092,klamm-2:29092,klamm-3:29092,klamm-4:29092,klamm-5:29092"]
    command: [cluster, describe]
    healthcheck:
      disable: true

volumes:
  controller-1:
  controller-2:
  controller-3:
  klamm-1:
  klamm-2:
  klamm-3:
  klamm-4:
  klamm-5:
