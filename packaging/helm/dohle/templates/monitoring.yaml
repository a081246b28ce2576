{{- $job := print .Release.Namespace "/" (include "dohle.name" .) -}}
{{- with .Values.monitoring.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "dohle.metadata" (list $ "" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "dohle.nodeLabels" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: monitoring
      interval: {{ .interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        # The address changes with each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- with .Values.monitoring.rules }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "dohle.metadata" (list $ "" .labels) | nindent 2 }}
spec:
  {{- include "dohle.file" (list $ "alerts.yml") | replace "job=\"kafka\"" (printf "job=%q" $job) | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "dohle.metadata" (list $ "-dashboard" .labels) | nindent 2 }}
data:
  dohle.json: |
    {{- include "dohle.file" (list $ "dashboard.json") | nindent 4 }}
{{- end }}
{{- end }}
