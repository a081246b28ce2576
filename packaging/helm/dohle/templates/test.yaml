apiVersion: v1
kind: Pod
metadata:
  {{- include "dohle.metadata" (list . "-test") | nindent 2 }}
    app.kubernetes.io/component: test
  annotations:
    {{- merge (dict "helm.sh/hook" "test") .Values.jobs.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "dohle.scriptPod" (list . "test" list) | nindent 2 }}
