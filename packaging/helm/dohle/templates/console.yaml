{{- if .Values.console.enabled -}}
{{- $console := .Values.console -}}
{{- $service := dict "root" . "name" "console" "port" 9480 -}}
{{- $hasCertificate := eq .Values.clients.authentication "certificate" -}}
{{- $mechanisms := without (include "dohle.mechanisms" . | fromJsonArray) "GSSAPI" -}}
{{- $isPublished := or (get $console.config "console.proxy.url") (get $console.config "console.ssl.keystore.location") | empty | not -}}

{{- include "dohle.checkService" $service -}}
{{- if not (or $hasCertificate $mechanisms) -}}
  {{- fail "Viewers of the console cannot log in with GSSAPI. Add another mechanism to clients.sasl.mechanisms." -}}
{{- else if and $isPublished .Values.networkPolicy.enabled (not .Values.networkPolicy.consoleFrom) -}}
  {{- fail "The NetworkPolicy would keep everyone out of the console. Name its proxy in networkPolicy.consoleFrom, as examples/console.yaml does." -}}
{{- end -}}

{{- $login := list -}}
{{- if eq (len $mechanisms) 1 -}}
  {{- $login = list (print "sasl.mechanism=" (first $mechanisms)) -}}
{{- end -}}
{{- $config := deepCopy $console.config -}}
{{- range $name, $value := include "dohle.registryOfConsole" . | fromJson -}}
  {{- $_ := set $config $name $value -}}
{{- end -}}
{{- $host := $isPublished | ternary "" "127.0.0.1" -}}
{{- /* There is one replica, because sessions are in the memory of the pod. */ -}}
{{ include "dohle.serviceDeployment" (merge (dict "replicas" 1 "host" $host "config" $config "login" $login "secrets" dict) $service) }}
{{- if $isPublished }}
---
{{ include "dohle.serviceAccess" (merge (dict "from" .Values.networkPolicy.consoleFrom) $service) }}
{{- end }}
{{- end }}
