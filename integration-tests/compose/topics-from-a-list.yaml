# A second container waits with Confluent's helpers, and uses the usual programs of a shell.
services:
  kafka:
    image: confluentinc/cp-kafka:7.6.1
    ports: ["9092:9092"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: INSIDE://:29092,OUTSIDE://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:29092,OUTSIDE://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0

  prepare:
    image: confluentinc/cp-kafka:7.6.1
    depends_on: [kafka]
    environment:
      TOPICS: orders payments
    command:
      - sh
      - -c
      - |
        set -eo pipefail
        dub ensure TOPICS
        dub wait kafka 29092 60
        cub kafka-ready 1 60 -b kafka:29092
        echo $$TOPICS | xargs -n 1 kafka-topics --bootstrap-server kafka:29092 --create --topic
        seq 10 | tee /tmp/sent | kafka-console-producer --bootstrap-server kafka:29092 --topic orders
        [[ $$(kafka-get-offsets --bootstrap-server kafka:29092 --topic orders) == orders:0:10 ]]
