# What changes with the number of nodes, and what the Jobs compare new values with. No pod restarts for it.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "dohle.metadata" (list . "-cluster") | nindent 2 }}
data:
  id: {{ quote .Values.clusterId }}
  members: |
    {{- include "dohle.memberLines" . | trim | nindent 4 }}
  controller-templates: |
    {{- include "dohle.controllerTemplates" . | trim | nindent 4 }}
  broker-templates: |
    {{- include "dohle.brokerTemplates" . | trim | nindent 4 }}
  settings: |
    {{- include "dohle.settingLines" . | trim | nindent 4 }}
  {{- if .Values.external.type }}
  external.properties: |
    {{- range include "dohle.brokers" . | fromJsonArray }}
    {{ .pod }}.host={{ .host }}
    {{ .pod }}.port={{ .port }}
    {{- end }}
  {{- end }}
{{- range $pool := include "dohle.pools" . | fromJsonArray }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "dohle.metadata" (list $ (print "-" $pool.name "-settings")) | nindent 2 }}
data:
  server.properties: |
    {{- include "dohle.serverProperties" (list $ $pool) | nindent 4 }}
  admin.properties: |
    {{- include "dohle.adminProperties" $ | nindent 4 }}
{{- end }}
