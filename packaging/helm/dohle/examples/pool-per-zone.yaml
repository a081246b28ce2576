# Racks before Kubernetes 1.35, whose pods do not know their zone.
pools:
  combined:
    replicas: 0
  a:
    roles: [broker, controller]
    idOffset: 1000
    replicas: 1
    rack: zone-a
    nodeSelector: {topology.kubernetes.io/zone: zone-a}
  b:
    roles: [broker, controller]
    idOffset: 2000
    replicas: 1
    rack: zone-b
    nodeSelector: {topology.kubernetes.io/zone: zone-b}
  c:
    roles: [broker, controller]
    idOffset: 3000
    replicas: 1
    rack: zone-c
    nodeSelector: {topology.kubernetes.io/zone: zone-c}
tls:
  existingSecret: dohle-tls
clients:
  admin:
    existingSecret: dohle-admin
