apiVersion: v2
name: dohle
description: A message broker for Kafka clients, secured by default and without an operator
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.28.0-0"
keywords: [kafka, broker, streaming]
