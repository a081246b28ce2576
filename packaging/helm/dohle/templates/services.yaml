# For the first connection of a client. It leads to ready brokers only.
apiVersion: v1
kind: Service
metadata:
  {{- include "dohle.metadata" (list . "") | nindent 2 }}
spec:
  selector:
    {{- include "dohle.nodeLabels" . | nindent 4 }}
    dohle/broker: "true"
  ports:
    - {name: clients, port: 9092}
    - {name: internal, port: 9094}
---
# Gives the pods their names. A node votes and leads before it is ready, and while it waits to stop.
apiVersion: v1
kind: Service
metadata:
  {{- include "dohle.metadata" (list . "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "dohle.nodeLabels" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092}
    - {name: controller, port: 9093}
    - {name: internal, port: 9094}
