# One node with the variables, user and volume of Bitnami's image. The topic gets the default number of partitions.
services:
  kafka:
    image: ${IMAGE}
    user: "1001"
    ports: ["127.0.0.1:${PORT_1}:9094"]
    volumes: ["data:/bitnami"]
    environment:
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_LISTENERS: PLAINTEXT://:29092,CONTROLLER://:9093,EXTERNAL://:9094
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://kafka:29092,EXTERNAL://127.0.0.1:${PORT_1}
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093
      KAFKA_CFG_NUM_PARTITIONS: 3
      ALLOW_PLAINTEXT_LISTENER: "yes"
    healthcheck:
      test: [CMD, kafka-topics.sh, --bootstrap-server, "localhost:29092", --list]
      interval: 500ms
      retries: 120
  setup:
    image: ${IMAGE}
    depends_on:
      kafka: {condition: service_healthy}
    command: /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka:29092 --create --if-not-exists --topic orders
volumes:
  data:
