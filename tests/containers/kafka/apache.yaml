# One node with the variables of Apache's image, a health check, and a container that creates a topic.
services:
  kafka:
    image: ${IMAGE}
    ports: ["127.0.0.1:${PORT_1}:9092"]
    volumes: ["data:/tmp/kraft-combined-logs"]
    environment:
      CLUSTER_ID: my-dev-cluster
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: HOST://:9092,DOCKER://:29092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:${PORT_1},DOCKER://kafka:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,DOCKER:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_INTER_BROKER_LISTENER_NAME: DOCKER
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    healthcheck:
      test: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:29092
      interval: 500ms
      retries: 120
  setup:
    image: ${IMAGE}
    depends_on:
      kafka: {condition: service_healthy}
    entrypoint: [/bin/sh, -c]
    command: ["/opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:29092 --create --if-not-exists --topic orders --partitions 3"]
volumes:
  data:
