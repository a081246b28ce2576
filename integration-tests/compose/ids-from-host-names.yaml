# As in a StatefulSet: all nodes have the same variables, and a command derives the rest from the name of the host.
x-node: &node
  image: confluentinc/cp-kafka:7.9.0
  user: "1000:1000"
  volumes: ["/var/lib/kafka"]
  environment:
    CLUSTER_ID: 7Zl0bWlXQk2d3u1cTqVh5A
    KAFKA_PROCESS_ROLES: broker,controller
    KAFKA_CONTROLLER_QUORUM_VOTERS: 0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093
    KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
    KAFKA_LISTENERS: PLAINTEXT://:29092,OUTSIDE://:9092,CONTROLLER://:9093
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
    KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    KAFKA_PORT: tcp://10.96.0.7:9092
  command:
    - sh
    - -exc
    - |
      export KAFKA_NODE_ID=$${HOSTNAME##*-}
      export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://$$HOSTNAME:29092,OUTSIDE://localhost:$$((30090 + KAFKA_NODE_ID))
      rm -rf /var/lib/kafka/data/lost+found
      exec /etc/confluent/docker/run

services:
  kafka-0: { <<: *node, hostname: kafka-0, ports: ["30090:9092"] }
  kafka-1: { <<: *node, hostname: kafka-1, ports: ["30091:9092"] }
  kafka-2: { <<: *node, hostname: kafka-2, ports: ["30092:9092"] }
