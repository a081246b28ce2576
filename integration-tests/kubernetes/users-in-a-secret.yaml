# Bitnami's variables for users, from a Secret. The nodes log in at each other, and the probe as a client. Nothing is kept.
apiVersion: v1
kind: Secret
metadata: { name: passwords }
stringData:
  clients: ada-secret,bob-secret
  brokers: broker-secret
  controllers: controller-secret
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: kafka }
spec:
  serviceName: kafka
  replicas: 3
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: kafka } }
  template:
    metadata: { labels: { app: kafka } }
    spec:
      securityContext: { runAsUser: 1001, fsGroup: 1001 }
      containers:
        - name: kafka
          image: bitnami/kafka:4.0
          ports: [{ name: client, containerPort: 9095 }]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: KAFKA_NODE_ID_COMMAND, value: "hostname | cut -d - -f 2" }
            - { name: KAFKA_KRAFT_CLUSTER_ID, value: dXNlcnMtaW4tYS1zZWNyZQ }
            - { name: KAFKA_CFG_PROCESS_ROLES, value: "controller,broker" }
            - { name: KAFKA_CFG_CONTROLLER_QUORUM_VOTERS, value: "0@kafka-0.kafka:9093,1@kafka-1.kafka:9093,2@kafka-2.kafka:9093" }
            - { name: KAFKA_CFG_CONTROLLER_LISTENER_NAMES, value: CONTROLLER }
            - { name: KAFKA_CFG_INTER_BROKER_LISTENER_NAME, value: INTERNAL }
            - { name: KAFKA_CFG_LISTENERS, value: "CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094,OPEN://:9095" }
            - name: KAFKA_CFG_ADVERTISED_LISTENERS
              value: CLIENT://$(POD_NAME).kafka:9092,INTERNAL://$(POD_NAME).kafka:9094,OPEN://$(POD_NAME).kafka:9095
            - name: KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP
              value: CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,OPEN:PLAINTEXT
            - { name: KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL, value: SCRAM-SHA-512 }
            - { name: KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL, value: PLAIN }
            - { name: KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS, value: "0" }
            - { name: KAFKA_CLIENT_USERS, value: "ada,bob" }
            - { name: KAFKA_CLIENT_PASSWORDS_FILE, value: /opt/bitnami/kafka/secrets/clients }
            - { name: KAFKA_INTER_BROKER_USER, value: broker }
            - { name: KAFKA_INTER_BROKER_PASSWORD, valueFrom: { secretKeyRef: { name: passwords, key: brokers } } }
            - { name: KAFKA_CONTROLLER_PASSWORD, valueFrom: { secretKeyRef: { name: passwords, key: controllers } } }
          startupProbe: { tcpSocket: { port: 9092 } }
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - kafka-topics.sh --bootstrap-server localhost:9092 --list --command-config /opt/bitnami/kafka/config/consumer.properties
          volumeMounts:
            - { name: passwords, mountPath: /opt/bitnami/kafka/secrets }
            - { name: data, mountPath: /bitnami/kafka }
      volumes:
        - { name: passwords, secret: { secretName: passwords, defaultMode: 288 } }
        - { name: data, emptyDir: {} }
