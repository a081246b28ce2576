# The schema registry with HTTPS, for the applications of one namespace.
# docs/kubernetes.md shows how to make its user and its Secrets.
registry:
  enabled: true
  existingSecret: dohle-registry
  tlsSecret: dohle-registry-tls
networkPolicy:
  registryFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: shop}
tls:
  existingSecret: dohle-tls
clients:
  admin:
    existingSecret: dohle-admin
