# Three klamm controllers and three Apache Kafka brokers, without TLS or authentication.
# Clients on the host connect to localhost:19092, localhost:29092 and localhost:39092.
# The first start needs KLAMM_FORMAT_VOTER=true in the shell's environment.

x-quorum: &quorum
  CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qg
  KAFKA_CONTROLLER_QUORUM_VOTERS: 101@controller-1:9093,102@controller-2:9093,103@controller-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

x-controller: &controller
  build: { context: .., dockerfile: container/Dockerfile }

x-controller-environment: &controller-environment
  <<: *quorum
  KAFKA_PROCESS_ROLES: controller
  KAFKA_LISTENERS: CONTROLLER://:9093
  KLAMM_FORMAT_VOTER: ${KLAMM_FORMAT_VOTER:-false}

x-broker: &broker
  image: apache/kafka:4.4.0
  depends_on: [controller-1, controller-2, controller-3]

x-broker-environment: &broker-environment
  <<: *quorum
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENERS: INTERNAL://:9092,HOST://:9094
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_LOG_DIRS: /var/lib/kafka/data

services:
  controller-1:
    <<: *controller
    environment: { <<: *controller-environment, KAFKA_NODE_ID: 101 }
    volumes: [controller-1:/var/lib/kafka/data]
  controller-2:
    <<: *controller
    environment: { <<: *controller-environment, KAFKA_NODE_ID: 102 }
    volumes: [controller-2:/var/lib/kafka/data]
  controller-3:
    <<: *controller
    environment: { <<: *controller-environment, KAFKA_NODE_ID: 103 }
    volumes: [controller-3:/var/lib/kafka/data]

  broker-1:
    <<: *broker
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:9092,HOST://localhost:19092
    ports: ["127.0.0.1:19092:9094"]
    volumes: [broker-1:/var/lib/kafka/data]
  broker-2:
    <<: *broker
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:9092,HOST://localhost:29092
    ports: ["127.0.0.1:29092:9094"]
    volumes: [broker-2:/var/lib/kafka/data]
  broker-3:
    <<: *broker
    environment:
      <<: *broker-environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:9092,HOST://localhost:39092
    ports: ["127.0.0.1:39092:9094"]
    volumes: [broker-3:/var/lib/kafka/data]

volumes:
  controller-1:
  controller-2:
  controller-3:
  broker-1:
  broker-2:
  broker-3:
