# As charts do it: an init container completes a template, and the result is mounted alone over the file of the image.
apiVersion: v1
kind: ConfigMap
metadata: { name: template }
data:
  server.properties: |
    process.roles=controller,broker
    controller.quorum.bootstrap.servers=node-0.nodes:9093
    controller.listener.names=CONTROLLER
    listeners=CLIENT://:9092,CONTROLLER://:9093
    advertised.listeners=CLIENT://ADDRESS:9092,CONTROLLER://ADDRESS:9093
    listener.security.protocol.map=CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT
    inter.broker.listener.name=CLIENT
    offsets.topic.replication.factor=1
    group.initial.rebalance.delay.ms=0
    log.dirs=/bitnami/kafka/data
  log4j2.yaml: |
    Configuration: { status: warn }
---
apiVersion: v1
kind: Secret
metadata: { name: kraft }
stringData:
  cluster-id: 8uWl2QxhT0m5cJr7yD1kPg
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: node }
spec:
  serviceName: nodes
  selector: { matchLabels: { app: kafka } }
  template:
    metadata: { labels: { app: kafka } }
    spec:
      securityContext: { runAsUser: 1001, runAsGroup: 1001, fsGroup: 1001 }
      initContainers:
        - name: settings
          image: bitnami/kafka:4.0
          securityContext: { readOnlyRootFilesystem: true }
          command: [/bin/bash, -ec]
          args:
            - |
              sed "s/ADDRESS/$HOSTNAME.nodes/g" /template/server.properties >/result/server.properties
              echo "node.id=${HOSTNAME##*-}" >>/result/server.properties
          volumeMounts:
            - { name: template, mountPath: /template }
            - { name: result, mountPath: /result }
      containers:
        - name: kafka
          image: bitnami/kafka:4.0
          securityContext: { readOnlyRootFilesystem: true }
          ports: [{ name: client, containerPort: 9092 }, { name: controller, containerPort: 9093 }]
          env:
            - { name: BITNAMI_DEBUG, value: "false" }
            - { name: KAFKA_KRAFT_CLUSTER_ID, valueFrom: { secretKeyRef: { name: kraft, key: cluster-id } } }
            - { name: KAFKA_INITIAL_CONTROLLERS, value: "0@node-0.nodes:9093:Zr4nW0dLS9uKx2bq6hYf3A" }
          readinessProbe: { tcpSocket: { port: controller } }
          livenessProbe: { exec: { command: [pgrep, -f, kafka] } }
          volumeMounts:
            - { name: data, mountPath: /bitnami/kafka }
            - { name: result, mountPath: /opt/bitnami/kafka/config/server.properties, subPath: server.properties }
            - { name: template, mountPath: /opt/bitnami/kafka/config/log4j2.yaml, subPath: log4j2.yaml }
            - { name: scratch, mountPath: /opt/bitnami/kafka/logs, subPath: logs }
            - { name: scratch, mountPath: /tmp, subPath: tmp }
      volumes:
        - { name: template, configMap: { name: template } }
        - { name: result, emptyDir: {} }
        - { name: scratch, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
