{{/*
`helm upgrade --reuse-values` takes the defaults of the installed chart instead of values.yaml. This adds what the templates need of the
values that earlier charts lack. It takes the root context, and renders nothing. Every file begins with it, because Helm promises no order.

`merge` also replaces what is false or empty, so no default here may be one that users switch off.
*/}}
{{- define "dohle.addDefaults" -}}
{{- $sasl := dict "mechanisms" list "plain" dict "oauth" dict "kerberos" (dict "serviceName" "kafka") -}}
{{- $_ := merge .Values (dict
  "bucket" (dict "config" dict "existingSecret" "" "key" "credentials")
  "clients" (dict "sasl" $sasl)
  "console" (dict "config" dict "existingSecret" "" "podLabels" dict "podAnnotations" dict)
  "jobs" (dict "podLabels" dict)
  "registry" (dict "replicas" 2 "config" dict "user" "registry" "existingSecret" "" "key" "password" "tlsSecret" "" "podLabels" dict "podAnnotations" dict)
  "serviceAccount" (dict "create" false "automountToken" false)
) -}}
{{- end -}}
