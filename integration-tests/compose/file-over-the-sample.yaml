# The settings are mounted over the file that the image starts from.
services:
  kafka:
    image: bitnami/kafka:4.0
    user: "1001:1001"
    ports: ["9092:9092"]
    environment:
      KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    volumes:
      - ./settings-in-a-file.properties:/opt/bitnami/kafka/config/server.properties:ro
      - records:/var/lib/kafka
    healthcheck:
      test: grep -qx node.id=7 /var/lib/kafka/data/meta.properties

volumes:
  records:
