# Three nodes with the variables of Confluent's image. The container that creates a topic waits for them with cub.
x-settings: &settings
  CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: INTERNAL://:29092,EXTERNAL://:9092,CONTROLLER://:19092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:19092,2@kafka2:19092,3@kafka3:19092
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_JMX_PORT: 9101
services:
  kafka:
    image: ${IMAGE}
    ports: ["127.0.0.1:${PORT_1}:9092"]
    volumes: ["data1:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka:29092,EXTERNAL://127.0.0.1:${PORT_1}
  kafka2:
    image: ${IMAGE}
    ports: ["127.0.0.1:${PORT_2}:9092"]
    volumes: ["data2:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka2:29092,EXTERNAL://127.0.0.1:${PORT_2}
  kafka3:
    image: ${IMAGE}
    ports: ["127.0.0.1:${PORT_3}:9092"]
    volumes: ["data3:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka3:29092,EXTERNAL://127.0.0.1:${PORT_3}
  setup:
    image: ${IMAGE}
    depends_on: [kafka, kafka2, kafka3]
    command: >-
      bash -c 'cub kafka-ready -b kafka:29092 3 60 &&
      kafka-topics --bootstrap-server kafka:29092 --create --if-not-exists --topic orders --partitions 3 --replication-factor 3'
volumes:
  data1:
  data2:
  data3:
