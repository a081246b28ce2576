# Bitnami's variable names the first voters of a quorum that can change.
x-common: &common
  KAFKA_CLUSTER_ID: 3uJq0mYpS5yVb8kLw2XnGQ
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: one:9093,two:9093
  KAFKA_INITIAL_CONTROLLERS: 1@one:9093:b1Vd8m0qQ0uKp3xTz9aYcA,2@two:9093:Rk4n7sWfT2eHj6yLm1oDgw
  KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:9094
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS: 0

services:
  one:
    image: bitnami/kafka:4.0
    ports: ["19094:9094"]
    environment:
      <<: *common
      KAFKA_CFG_NODE_ID: 1
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://one:9092,CONTROLLER://one:9093,HOST://localhost:19094

  two:
    image: bitnami/kafka:4.0
    ports: ["29094:9094"]
    environment:
      <<: *common
      KAFKA_CFG_NODE_ID: 2
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://two:9092,CONTROLLER://two:9093,HOST://localhost:29094
