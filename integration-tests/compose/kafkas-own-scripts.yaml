# The steps of Kafka's quick start, with the sample file of the image.
services:
  kafka:
    image: apache/kafka:4.1.0
    volumes: ["records:/tmp/kraft-combined-logs"]
    ports: ["9092:9092"]
    command:
      - bash
      - -c
      - |
        cd /opt/kafka
        bin/kafka-storage.sh format --standalone -t "$$(bin/kafka-storage.sh random-uuid)" -c config/server.properties
        exec bin/kafka-server-start.sh config/server.properties --override group.initial.rebalance.delay.ms=0
    healthcheck:
      test: ["CMD", "/opt/kafka/bin/kafka-cluster.sh", "cluster-id", "--bootstrap-server", "localhost:9092"]

volumes:
  records:
