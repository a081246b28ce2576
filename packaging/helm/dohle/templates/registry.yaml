{{- if .Values.registry.enabled -}}
{{- $registry := .Values.registry -}}
{{- $clients := .Values.clients -}}
{{- $service := dict "root" . "name" "registry" "port" 8081 -}}
{{- $mechanism := include "dohle.passwordMechanism" . -}}
{{- $anonymous := include "dohle.anonymousAccess" . -}}
{{- $proxy := get $registry.config "registry.proxy.url" | default "" | toString -}}
{{- $needsProxy := include "dohle.registryNeedsProxy" . -}}
{{- $policy := .Values.networkPolicy -}}
{{- $from := $policy.registryFrom | default $policy.clientsFrom -}}

{{- include "dohle.checkService" $service -}}
{{- if eq $clients.authentication "certificate" -}}
  {{- if not $anonymous -}}
    {{- fail "Callers of the registry cannot log in, because clients have certificates. Set registry.anonymous.access in registry.config to read, or to write, which gives every caller the registry's own rights." -}}
  {{- end -}}
{{- else if not $mechanism -}}
  {{- fail "The registry of this chart logs in with a password. Add SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN to clients.sasl.mechanisms." -}}
{{- else if not $registry.existingSecret -}}
  {{- fail (printf "Set registry.existingSecret to a Secret whose key `%s` has the password of the user %s." $registry.key $registry.user) -}}
{{- else if has $registry.user (list $clients.admin.name (include "dohle.commonName" .)) -}}
  {{- fail "The registry needs an account of its own. registry.user must be neither the administrator nor the common name of the nodes." -}}
{{- else if and (eq $registry.existingSecret $clients.admin.existingSecret) (eq $registry.key $clients.admin.key) -}}
  {{- fail "The registry needs an account of its own. registry.existingSecret and registry.key name the password of the administrator." -}}
{{- else if and (eq $mechanism "PLAIN") (not (has $registry.user $clients.sasl.plain.users)) -}}
  {{- fail (printf "The registry logs in with PLAIN, so add %s to clients.sasl.plain.users." $registry.user) -}}
{{- end -}}
{{- if eq $registry.tlsSecret (include "dohle.tlsSecret" .) -}}
  {{- fail "registry.tlsSecret must not be the Secret of the nodes, whose key lets its holder act as a broker or controller." -}}
{{- else if hasKey $registry.config "registry.ssl.keystore.location" -}}
  {{- fail "The chart derives registry.ssl.keystore.location from registry.tlsSecret. Remove it from registry.config." -}}
{{- else if and (eq $anonymous "write") $policy.enabled (not $from) -}}
  {{- fail "Every pod could change the registry without a login. Name your applications in networkPolicy.registryFrom." -}}
{{- else if and $needsProxy (not (hasPrefix "https://" $proxy)) -}}
  {{- fail "Callers would send their Kafka passwords to the registry unencrypted. Set registry.tlsSecret for HTTPS, as examples/registry.yaml does. Or, in registry.config, name a proxy with TLS in registry.proxy.url (https://...), or accept the risk with registry.allow.plaintext: true." -}}
{{- end -}}

{{- $config := deepCopy $registry.config -}}
{{- $secrets := dict -}}
{{- $login := list -}}
{{- if $mechanism -}}
  {{- $account := printf "username=\"%s\" password=\"${jaas:/etc/dohle/account:password}\"" $registry.user -}}
  {{- $jaas := printf "sasl.jaas.config=%s required %s;" (include "dohle.loginModule" .) $account -}}
  {{- $login = list (include "dohle.providers" .) (print "sasl.mechanism=" $mechanism) $jaas -}}
  {{- $_ := set $secrets "account" (dict "secretName" $registry.existingSecret "items" (list (dict "key" $registry.key "path" "password"))) -}}
{{- end -}}
{{- with $registry.tlsSecret -}}
  {{- $_ := set $config "registry.ssl.keystore.location" "/etc/dohle/https" -}}
  {{- $_ := set $secrets "https" (dict "secretName" .) -}}
{{- end -}}
{{- /* With either property, the registry refuses other names. That is right for those of the Service if only the proxy has TLS. */ -}}
{{- $hosts := get $config "registry.hosts" -}}
{{- if and (or $proxy $hosts) (not $needsProxy) -}}
  {{- $name := print (include "dohle.name" .) "-registry" -}}
  {{- $qualified := print $name "." .Release.Namespace -}}
  {{- $names := list (join "," $hosts) $name $qualified (print $qualified ".svc") (print $qualified ".svc." .Values.clusterDomain) -}}
  {{- $_ := set $config "registry.hosts" (compact $names) -}}
{{- end -}}
{{- if and $from .Values.console.enabled -}}
  {{- $console := include "dohle.serviceLabels" (dict "root" . "name" "console") | fromYaml -}}
  {{- $from = append $from (dict "podSelector" (dict "matchLabels" $console)) -}}
{{- end -}}
{{ include "dohle.serviceDeployment" (merge (dict "replicas" $registry.replicas "host" "" "config" $config "login" $login "secrets" $secrets) $service) }}
---
{{ include "dohle.serviceAccess" (merge (dict "from" $from) $service) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "dohle.metadata" (list . "-registry") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "dohle.serviceLabels" $service | nindent 6 }}
{{- end }}
