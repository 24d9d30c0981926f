# One broker with the variables and volume of wurstmeister's image. The broker creates the topic, and needs no ZooKeeper.
services:
  kafka:
    image: ${IMAGE}
    command: start-kafka.sh
    ports: ["127.0.0.1:${PORT_1}:${PORT_1}"]
    volumes: ["data:/kafka"]
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_ZOOKEEPER_CONNECT: localhost:2181
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:29092,OUTSIDE://127.0.0.1:${PORT_1}
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_CREATE_TOPICS: orders:3:1
    healthcheck:
      test: nc -z localhost 29092
      interval: 500ms
      retries: 120
  setup:
    image: ${IMAGE}
    depends_on:
      kafka: {condition: service_healthy}
    command: cub kafka-ready -b kafka:29092 1 60
volumes:
  data:
