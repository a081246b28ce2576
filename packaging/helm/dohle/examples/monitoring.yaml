# Metrics, alerts and the dashboard, for a kube-prometheus-stack that is installed as "prometheus" in the namespace "monitoring".
monitoring:
  podMonitor:
    enabled: true
    labels: {release: prometheus}
  rules:
    enabled: true
    labels: {release: prometheus}
  dashboard:
    enabled: true
networkPolicy:
  monitoringFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
tls:
  existingSecret: dohle-tls
clients:
  admin:
    existingSecret: dohle-admin
