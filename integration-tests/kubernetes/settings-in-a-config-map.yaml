# The folder for settings is a ConfigMap, and a Secret has the JAAS file. The root is read-only, and no folder but the claim is
# writable. A Job creates a topic as a user.
apiVersion: v1
kind: ConfigMap
metadata: { name: settings }
data:
  server.properties: |
    process.roles=broker,controller
    node.id=1
    controller.quorum.voters=1@localhost:9093
    controller.listener.names=CONTROLLER
    listeners=PLAINTEXT://:9092,CONTROLLER://localhost:9093,USERS://:9094
    advertised.listeners=PLAINTEXT://kafka:9092,USERS://kafka:9094
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT
    sasl.enabled.mechanisms=PLAIN
    offsets.topic.replication.factor=1
    group.initial.rebalance.delay.ms=0
    log.dirs=/var/lib/kafka/data
  log4j2.yaml: |
    Configuration: { status: warn }
---
apiVersion: v1
kind: Secret
metadata: { name: logins }
stringData:
  server.conf: |
    KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_ada="ada-secret"; };
  client.properties: |
    security.protocol=SASL_PLAINTEXT
    sasl.mechanism=PLAIN
    sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="ada" password="ada-secret";
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: records }
spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
---
apiVersion: v1
kind: Service
metadata: { name: kafka }
spec:
  selector: { app: kafka }
  ports: [{ name: client, port: 9092 }, { name: users, port: 9094 }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: kafka }
spec:
  strategy: { type: Recreate }
  selector: { matchLabels: { app: kafka } }
  template:
    metadata: { labels: { app: kafka } }
    spec:
      securityContext: { runAsUser: 10001, runAsGroup: 10001, fsGroup: 20001 }
      containers:
        - name: kafka
          image: apache/kafka:4.3.1
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false }
          ports: [{ name: client, containerPort: 9092 }]
          env: [{ name: KAFKA_OPTS, value: -Djava.security.auth.login.config=/etc/kafka/secrets/server.conf }]
          readinessProbe:
            exec: { command: [sh, -c, "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092"] }
          livenessProbe: { exec: { command: [pgrep, -f, kafka] } }
          volumeMounts:
            - { name: settings, mountPath: /mnt/shared/config }
            - { name: logins, mountPath: /etc/kafka/secrets, readOnly: true }
            - { name: records, mountPath: /var/lib/kafka/data, subPath: kafka }
      volumes:
        - { name: settings, configMap: { name: settings } }
        - { name: logins, secret: { secretName: logins, defaultMode: 288 } }
        - { name: records, persistentVolumeClaim: { claimName: records } }
---
apiVersion: batch/v1
kind: Job
metadata: { name: topics }
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: topics
          image: apache/kafka:4.3.1
          command: [/bin/sh, -c]
          args:
            - |
              until nc -z kafka 9094; do sleep 0.2; done
              /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9094 --command-config /logins/client.properties \
                --create --if-not-exists --topic orders
          volumeMounts: [{ name: logins, mountPath: /logins }]
      volumes: [{ name: logins, secret: { secretName: logins } }]
