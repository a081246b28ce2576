# One budget for all pools, because a partition or the quorum may span them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "dohle.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "dohle.nodeLabels" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "dohle.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "dohle.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9092}, {port: 9093}, {port: 9094}]
      from:
        - podSelector:
            matchLabels:
              {{- include "dohle.releaseLabels" . | nindent 14 }}
    - ports: [{port: 9092}]
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if .Values.external.type }}
    - ports: [{port: 9095}]
    {{- end }}
    {{- with .Values.networkPolicy.monitoringFrom }}
    - ports: [{port: 9404}]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
