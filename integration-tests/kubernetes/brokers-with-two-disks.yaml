# A controller and two brokers, with their common variables in a ConfigMap. An init container of root hands the disks to the user.
apiVersion: v1
kind: ConfigMap
metadata: { name: common }
data:
  CLUSTER_ID: c2VwYXJhdGUtcm9sZXMtMQ
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 100@controller-0.controllers:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "2"
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
  KAFKA_JMX_PORT: "5555"
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: controller }
spec:
  serviceName: controllers
  selector: { matchLabels: { app: controller } }
  template:
    metadata: { labels: { app: controller } }
    spec:
      securityContext: { fsGroup: 1000 }
      containers:
        - name: kafka
          image: confluentinc/cp-kafka:8.0.0
          envFrom: [{ configMapRef: { name: common } }]
          env:
            - { name: KAFKA_NODE_ID, value: "100" }
            - { name: KAFKA_PROCESS_ROLES, value: controller }
            - { name: KAFKA_LISTENERS, value: "CONTROLLER://0.0.0.0:9093" }
          readinessProbe: { tcpSocket: { port: 9093 } }
          volumeMounts: [{ name: data, mountPath: /var/lib/kafka }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: broker }
spec:
  serviceName: brokers
  replicas: 2
  selector: { matchLabels: { app: broker } }
  template:
    metadata: { labels: { app: broker } }
    spec:
      initContainers:
        - name: owner
          image: confluentinc/cp-kafka:8.0.0
          securityContext: { runAsUser: 0 }
          command: [chown, "appuser:appuser", /opt/kafka/data-0, /opt/kafka/data-1]
          volumeMounts: &disks
            - { name: data-0, mountPath: /opt/kafka/data-0 }
            - { name: data-1, mountPath: /opt/kafka/data-1 }
      containers:
        - name: kafka
          image: confluentinc/cp-kafka:8.0.0
          securityContext: { runAsUser: 1000, runAsGroup: 1000 }
          ports: [{ name: client, containerPort: 9092 }]
          envFrom: [{ configMapRef: { name: common } }]
          env:
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: KAFKA_PROCESS_ROLES, value: broker }
            - { name: KAFKA_ADVERTISED_LISTENERS, value: "INSIDE://$(POD_IP):9092" }
            - { name: KAFKA_LOG_DIRS, value: "/opt/kafka/data-0/logs,/opt/kafka/data-1/logs" }
          command: [sh, -exc, "export KAFKA_NODE_ID=${HOSTNAME##*-} && unset KAFKA_PORT && exec /etc/confluent/docker/run"]
          readinessProbe: { exec: { command: [kafka-topics, --bootstrap-server, "localhost:9092", --list] } }
          lifecycle: { preStop: { exec: { command: [kafka-server-stop] } } }
          volumeMounts: *disks
  volumeClaimTemplates:
    - metadata: { name: data-0 }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
    - metadata: { name: data-1 }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
