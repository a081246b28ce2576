# Three small controllers, and three brokers with two disks each. Clients present certificates.
pools:
  combined:
    replicas: 0
  controller:
    replicas: 3
    storage:
      size: 5Gi
    resources:
      requests: {cpu: 200m, memory: 512Mi}
      limits: {memory: 512Mi}
  broker:
    replicas: 3
    storage:
      size: 500Gi
      disks: 2
    resources:
      requests: {cpu: "2", memory: 8Gi}
      limits: {memory: 8Gi}
    config:
      log.retention.bytes: 100000000000
tls:
  existingSecret: dohle-tls
clients:
  authentication: certificate
