# Clients outside begin at port 30092 of any Kubernetes node. The certificate must have the addresses of those nodes.
external:
  type: NodePort
  port: "{{ add 30100 .id }}"
  bootstrap:
    nodePort: 30092
tls:
  existingSecret: dohle-tls
clients:
  admin:
    existingSecret: dohle-admin
