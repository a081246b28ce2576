{{- /* These have no helm.sh/hook-output-log-policy, at which Flux's helm-controller crashes. */ -}}
{{- /* No setting stands in the way of a rollback, so `check` does not run then. */ -}}
{{- range $step, $hooks := dict "check" "pre-upgrade" "drain" "pre-upgrade,pre-rollback" "finish" "post-upgrade,post-rollback" }}
{{- $isCheck := eq $step "check" }}
{{- /* `check` could refuse a hold, and `finish` would wait for a quorum. `drain` asks the cluster only if nodes leave. */}}
{{- if or (not $.Values.hold) (eq $step "drain") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "dohle.metadata" (list $ (print "-" $step)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hooks }}
    helm.sh/hook-weight: {{ $isCheck | ternary "-1" "0" | quote }}
    # A Job stays if it has failed or may have warned, so that its log can be read.
    helm.sh/hook-delete-policy: before-hook-creation{{ $isCheck | ternary "" ",hook-succeeded" }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ int $.Values.jobs.timeoutSeconds }}
  template:
    metadata:
      labels:
        {{- merge (include "dohle.releaseLabels" $ | fromYaml) (dict "app.kubernetes.io/component" $step) $.Values.jobs.podLabels | toYaml | nindent 8 }}
      {{- with $.Values.jobs.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- $arguments := get (dict "check" list "drain" (prepend $.Values.jobs.drainOptions $step) "finish" (list $step)) $step }}
      {{- include "dohle.scriptPod" (list $ ($isCheck | ternary "check" "shrink") $arguments) | nindent 6 }}
{{- end }}
{{- end }}
