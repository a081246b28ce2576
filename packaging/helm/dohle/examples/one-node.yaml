# One small node, for development.
pools:
  combined:
    replicas: 1
nodes:
  config:
    default.replication.factor: 1
    min.insync.replicas: 1
    offsets.topic.replication.factor: 1
    transaction.state.log.replication.factor: 1
    transaction.state.log.min.isr: 1
    share.coordinator.state.topic.replication.factor: 1
    share.coordinator.state.topic.min.isr: 1
  storage:
    size: 2Gi
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}
tls:
  existingSecret: dohle-tls
clients:
  admin:
    existingSecret: dohle-admin
