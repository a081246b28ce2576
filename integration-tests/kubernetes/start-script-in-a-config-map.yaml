# A script of the user calls Kafka's own. The user id is arbitrary and the group is 0, as on OpenShift.
apiVersion: v1
kind: ConfigMap
metadata: { name: scripts }
data:
  start.sh: |
    #!/bin/bash
    set -eu
    name=$(hostname -f)
    sed -e "s/ID/$(hostname -s | awk -F - '{ print $NF }')/" -e "s/NAME/$name/" "$(dirname "$0")/node.properties" >/tmp/node.properties
    /opt/kafka/bin/kafka-storage.sh format --ignore-formatted --standalone -t "$CLUSTER_ID" -c /tmp/node.properties
    exec /opt/kafka/bin/kafka-server-start.sh /tmp/node.properties --override offsets.topic.replication.factor=1
  node.properties: |
    process.roles=broker,controller
    node.id=ID
    controller.quorum.bootstrap.servers=NAME:9093
    controller.listener.names=CONTROLLER
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093
    advertised.listeners=PLAINTEXT://NAME:9092
    group.initial.rebalance.delay.ms=0
    log.dirs=/mnt/kafka
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: kafka }
spec:
  serviceName: kafka
  selector: { matchLabels: { app: kafka } }
  template:
    metadata: { labels: { app: kafka } }
    spec:
      securityContext: { runAsUser: 1000670000, fsGroup: 1000670000 }
      containers:
        - name: kafka
          image: apache/kafka:4.3.1
          command: [/scripts/start.sh]
          ports: [{ name: client, containerPort: 9092 }]
          env: [{ name: CLUSTER_ID, value: b3duLXN0YXJ0LXNjcmlwdA }]
          startupProbe: { exec: { command: [bash, -c, "ps aux | grep -v grep | grep -q kafka && netstat -ltn | grep -q :9092"] } }
          lifecycle: { preStop: { exec: { command: [sh, -c, /opt/kafka/bin/kafka-server-stop.sh] } } }
          volumeMounts:
            - { name: scripts, mountPath: /scripts }
            - { name: data, mountPath: /mnt/kafka }
      volumes: [{ name: scripts, configMap: { name: scripts, defaultMode: 493 } }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
