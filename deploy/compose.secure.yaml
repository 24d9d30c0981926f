# Three nodes as in compose.yaml, with TLS on all ports, logins and ACLs.
#   docker compose --file deploy/compose.secure.yaml --project-name klamm-secure up --detach --wait
# The first container makes a private CA and all certificates, among them that of the administrator, who creates users:
#   docker compose --file deploy/compose.secure.yaml --project-name klamm-secure run --rm cli user create alice
# From this machine    localhost:9092,localhost:9093,localhost:9094, with SASL_SSL and the file ca.pem:
#   docker compose --file deploy/compose.secure.yaml --project-name klamm-secure cp klamm-1:/certificates/ca.pem .
# From its network     klamm-1:29092,klamm-2:29092,klamm-3:29092, with SSL and a certificate
# docs/guide/security.md goes on from here. Variables are those of compose.yaml.

x-node: &node
  image: ${DEPLOY_IMAGE:-klamm:latest}
  restart: unless-stopped
  # SIGTERM moves leaders to other nodes and closes the logs; it takes far less.
  stop_grace_period: 60s
  depends_on:
    certificates:
      condition: service_completed_successfully

x-settings: &settings
  KLAMM_CONTROLLERS: 1@klamm-1:9190,2@klamm-2:9190,3@klamm-3:9190
  KLAMM_LISTENER_SECURITY_PROTOCOL_MAP: HOST:SASL_SSL,NETWORK:SSL
  KLAMM_SSL_TRUSTSTORE_LOCATION: /certificates/ca.pem
  KLAMM_SSL_CLIENT_AUTH: required
  KLAMM_AUTHORIZATION: "on"
  KLAMM_SUPER_USERS: User:CN=admin
  KLAMM_GRPC_TLS: required
  KLAMM_GRPC_SSL_TRUSTSTORE_LOCATION: /certificates/ca.pem
  KLAMM_HTTP_LOGIN: "true"

services:
  # Once for each cluster. On several machines, give each node only its own file and ca.pem.
  certificates:
    image: ${DEPLOY_IMAGE:-klamm:latest}
    # The other services use this image too. Concurrent builds of one tag can fail.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        PROFILE: ${DEPLOY_PROFILE:-quick}
    command:
      - security
      - init
      - /var/lib/klamm
      - --missing
      - --node=1=klamm-1,localhost,127.0.0.1
      - --node=2=klamm-2,localhost,127.0.0.1
      - --node=3=klamm-3,localhost,127.0.0.1
      - --client=admin
    healthcheck:
      disable: true
    volumes:
      # A new volume gets the owner of this folder.
      - certificates:/var/lib/klamm

  # HOST: the same port inside and outside, because clients dial what they are told. NETWORK: for other containers.
  klamm-1:
    <<: *node
    environment:
      <<: *settings
      KLAMM_NODE_ID: "1"
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_1:-9092},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_1:-9092},NETWORK://klamm-1:29092
      KLAMM_SSL_KEYSTORE_LOCATION: /certificates/node-1.pem
      KLAMM_GRPC_SSL_KEYSTORE_LOCATION: /certificates/node-1.pem
      KLAMM_HTTP_SSL_KEYSTORE_LOCATION: /certificates/node-1.pem
    ports:
      - 127.0.0.1:${DEPLOY_PORT_1:-9092}:${DEPLOY_PORT_1:-9092}
      - 127.0.0.1:${DEPLOY_HTTP_PORT_1:-7080}:7080
    volumes:
      - klamm-1:/var/lib/klamm
      - certificates:/certificates:ro

  klamm-2:
    <<: *node
    environment:
      <<: *settings
      KLAMM_NODE_ID: "2"
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_2:-9093},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_2:-9093},NETWORK://klamm-2:29092
      KLAMM_SSL_KEYSTORE_LOCATION: /certificates/node-2.pem
      KLAMM_GRPC_SSL_KEYSTORE_LOCATION: /certificates/node-2.pem
      KLAMM_HTTP_SSL_KEYSTORE_LOCATION: /certificates/node-2.pem
    ports:
      - 127.0.0.1:${DEPLOY_PORT_2:-9093}:${DEPLOY_PORT_2:-9093}
      - 127.0.0.1:${DEPLOY_HTTP_PORT_2:-7081}:7080
    volumes:
      - klamm-2:/var/lib/klamm
      - certificates:/certificates:ro

  klamm-3:
    <<: *node
    environment:
      <<: *settings
      KLAMM_NODE_ID: "3"
      KLAMM_LISTENERS: HOST://0.0.0.0:${DEPLOY_PORT_3:-9094},NETWORK://0.0.0.0:29092
      KLAMM_ADVERTISED_LISTENERS: HOST://localhost:${DEPLOY_PORT_3:-9094},NETWORK://klamm-3:29092
      KLAMM_SSL_KEYSTORE_LOCATION: /certificates/node-3.pem
      KLAMM_GRPC_SSL_KEYSTORE_LOCATION: /certificates/node-3.pem
      KLAMM_HTTP_SSL_KEYSTORE_LOCATION: /certificates/node-3.pem
    ports:
      - 127.0.0.1:${DEPLOY_PORT_3:-9094}:${DEPLOY_PORT_3:-9094}
      - 127.0.0.1:${DEPLOY_HTTP_PORT_3:-7082}:7080
    volumes:
      - klamm-3:/var/lib/klamm
      - certificates:/certificates:ro

  # The commands, as the administrator: run, not started with the others.
  cli:
    image: ${DEPLOY_IMAGE:-klamm:latest}
    profiles: [cli]
    entrypoint:
      - klamm
      - --bootstrap=klamm-1:29092,klamm-2:29092,klamm-3:29092
      - --command-config=/etc/klamm/administrator.properties
    command: [cluster, describe]
    healthcheck:
      disable: true
    volumes:
      - certificates:/certificates:ro
      - ./administrator.properties:/etc/klamm/administrator.properties:ro

volumes:
  certificates:
  klamm-1:
  klamm-2:
  klamm-3:
