# All brokers behind port 443 of one Gateway, which passes TLS through and tells them apart by their names.
external:
  type: TLSRoute
  host: "broker-{{ .id }}.kafka.example.com"
  port: 443
  bootstrap:
    host: bootstrap.kafka.example.com
  tlsRoute:
    parentRefs:
      - {name: public, namespace: gateways, sectionName: passthrough}
tls:
  certManager:
    enabled: true
clients:
  admin:
    existingSecret: dohle-admin
