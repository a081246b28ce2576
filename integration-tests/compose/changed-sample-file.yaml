# A command adds to the sample file before the image's own script runs.
services:
  kafka:
    image: bitnami/kafka:3.9
    ports: ["9092:9092"]
    command:
      - sh
      - -c
      - |
        printf '%s\n' message.max.bytes=5000000 group.initial.rebalance.delay.ms=0 >>/opt/bitnami/kafka/config/server.properties
        exec /opt/bitnami/scripts/kafka/run.sh
    healthcheck:
      test: kafka-configs.sh --bootstrap-server localhost:9092 --describe --all --broker 1 | grep -q message.max.bytes=5000000
