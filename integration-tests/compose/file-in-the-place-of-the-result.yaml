# As with a ConfigMap: the file that the image would write is mounted, on a read-only root.
services:
  kafka:
    image: confluentinc/cp-kafka:8.1.0
    read_only: true
    tmpfs: [/tmp]
    ports: ["9092:9092"]
    environment:
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    volumes:
      - ./settings-in-a-file.properties:/etc/kafka/kafka.properties:ro
      - records:/var/lib/kafka/data
    healthcheck:
      test: pgrep dohle && grep -qx node.id=7 /var/lib/kafka/data/meta.properties

volumes:
  records:
