# Three nodes whose certificate comes from cert-manager, with a CA of their own. Every example also needs a clusterId.
tls:
  certManager:
    enabled: true
clients:
  admin:
    existingSecret: dohle-admin
