# One container starts the node in the background, creates a topic, and waits.
services:
  kafka:
    image: bitnami/kafka:3.7
    user: "1001"
    volumes: ["records:/bitnami/kafka/data"]
    ports: ["9092:9092"]
    environment:
      - KAFKA_CFG_NODE_ID=0
      - KAFKA_CFG_PROCESS_ROLES=controller,broker
      - KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@localhost:9093
      - KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092
      - KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS=0
    entrypoint: [/bin/bash, -c]
    command:
      - |
        /opt/bitnami/scripts/kafka/setup.sh
        /entrypoint.sh /run.sh &
        until nc -w 2 localhost 9092 </dev/null; do sleep 0.2; done
        kafka-topics.sh --bootstrap-server localhost:9092 --create --topic events
        wait
    healthcheck:
      test: test -d /bitnami/kafka/data/events-0

volumes:
  records:
