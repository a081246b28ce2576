{{- $labels := merge (include "dohle.releaseLabels" . | fromYaml) (dict "app.kubernetes.io/component" "test") .Values.jobs.podLabels -}}
apiVersion: v1
kind: Pod
metadata:
  {{- include "dohle.metadata" (list . "-test" $labels) | nindent 2 }}
  annotations:
    {{- merge (dict "helm.sh/hook" "test") .Values.jobs.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "dohle.scriptPod" (list . "test" list) | nindent 2 }}
