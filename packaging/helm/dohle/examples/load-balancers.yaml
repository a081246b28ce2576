# A load balancer for each broker, whose name ExternalDNS publishes.
external:
  type: LoadBalancer
  host: "kafka-{{ .id }}.example.com"
  annotations:
    external-dns.alpha.kubernetes.io/hostname: "{{ .host }}"
  bootstrap:
    host: kafka.example.com
    annotations:
      external-dns.alpha.kubernetes.io/hostname: kafka.example.com
  loadBalancerSourceRanges: [192.0.2.0/24]
tls:
  certManager:
    enabled: true
    issuerRef: {name: kafka-ca, kind: Issuer}
clients:
  admin:
    existingSecret: dohle-admin
