{{- range $step, $hooks := dict "drain" "pre-upgrade,pre-rollback" "finish" "post-upgrade,post-rollback" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "dohle.metadata" (list $ (print "-" $step)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hooks }}
    # A Job that has failed stays, so that its log can be read.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ int $.Values.jobs.timeoutSeconds }}
  template:
    metadata:
      labels:
        {{- include "dohle.releaseLabels" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $step }}
      {{- with $.Values.jobs.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- $arguments := eq $step "drain" | ternary (prepend $.Values.jobs.drainOptions $step) (list $step) }}
      {{- include "dohle.scriptPod" (list $ "shrink" $arguments) | nindent 6 }}
{{- end }}
