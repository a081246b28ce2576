{{/* Which values have no effect. Each template takes the root context, unless it says otherwise. */}}

{{/* The property that a variable sets, or nothing. Takes the name of the variable. */}}
{{- define "dohle.propertyOfVariable" -}}
{{- if hasPrefix "KAFKA_" . -}}
{{ trimPrefix "KAFKA_" . | trimPrefix "CFG_" | lower | replace "___" "-" | replace "_" "." | replace ".." "_" }}
{{- end -}}
{{- end -}}

{{/* The properties of a pool's `config` and `env`, and Kafka's defaults for those that the checks need, for fromJson. Takes the pool. */}}
{{- define "dohle.wanted" -}}
{{- $wanted := dict "default.replication.factor" 1 "min.insync.replicas" 1 "offsets.topic.replication.factor" 3 -}}
{{- range list "transaction.state.log" "share.coordinator.state.topic" -}}
  {{- $wanted = merge $wanted (dict (print . ".replication.factor") 3 (print . ".min.isr") 2) -}}
{{- end -}}
{{- range $name, $value := .config -}}
  {{- if not (kindIs "invalid" $value) -}}
    {{- $_ := set $wanted $name $value -}}
  {{- end -}}
{{- end -}}
{{- range .env -}}
  {{- $name := include "dohle.propertyOfVariable" .name -}}
  {{- if and $name .value -}}
    {{- $_ := set $wanted $name .value -}}
  {{- end -}}
{{- end -}}
{{- toJson $wanted -}}
{{- end -}}

{{/* A line with the StatefulSet and NAME=VALUE for each of those, which the Job `check` compares with the cluster. */}}
{{- define "dohle.settingLines" -}}
{{- range $pool := include "dohle.pools" . | fromJsonArray -}}
{{- range include "dohle.wanted" $pool | fromJson | include "dohle.propertyLines" | trim | splitList "\n" }}
{{ include "dohle.name" $ }}-{{ $pool.name }} {{ . }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A line for each value that other values make ineffective. Several files of values often add up to this, so it is no error. */}}
{{- define "dohle.withoutEffect" -}}
{{- $values := .Values -}}
{{- $found := list -}}
{{- $external := $values.external -}}
{{- $manager := $values.tls.certManager -}}
{{- $policy := $values.networkPolicy -}}
{{- $console := $values.console -}}
{{- $registry := $values.registry -}}
{{- /* Each case has the values, whether any is set, whether they count, and the reason if they do not. */ -}}
{{- range list
  (list "image.tag" $values.image.tag (not $values.image.digest) "image.digest is set")
  (list "clients.admin.existingSecret" $values.clients.admin.existingSecret (include "dohle.passwordMechanism" .) "clients have no passwords")
  (list "tls.certManager" (or $manager.issuerRef $manager.dnsNames $manager.ipAddresses) $manager.enabled "it is not enabled")
  (list "external" (or $external.host $external.annotations $external.bootstrap.host $external.bootstrap.annotations) $external.type "external.type is empty")
  (list "external.bootstrap.nodePort" $external.bootstrap.nodePort (eq $external.type "NodePort") "external.type is not NodePort")
  (list "external.loadBalancerClass" $external.loadBalancerClass (eq $external.type "LoadBalancer") "external.type is not LoadBalancer")
  (list "external.loadBalancerSourceRanges" $external.loadBalancerSourceRanges (eq $external.type "LoadBalancer") "external.type is not LoadBalancer")
  (list "external.tlsRoute" $external.tlsRoute.parentRefs (eq $external.type "TLSRoute") "external.type is not TLSRoute")
  (list "networkPolicy" (or $policy.clientsFrom $policy.monitoringFrom $policy.consoleFrom $policy.registryFrom) $policy.enabled "it is not enabled")
  (list "serviceAccount.annotations" $values.serviceAccount.annotations $values.serviceAccount.create "the chart does not create the account")
  (list "console" (or $console.config $console.existingSecret $policy.consoleFrom) $console.enabled "it is not enabled")
  (list "console.existingSecret" $console.existingSecret (eq $values.clients.authentication "certificate") "viewers log in themselves")
  (list "registry" (or $registry.config $registry.existingSecret $registry.tlsSecret $policy.registryFrom) $registry.enabled "it is not enabled")
-}}
  {{- if and (index . 1) (not (index . 2)) -}}
    {{- $found = append $found (printf "%s has no effect, because %s." (first .) (last .)) -}}
  {{- end -}}
{{- end -}}
{{- range $pool := include "dohle.pools" . | fromJsonArray -}}
  {{- if and $pool.rack (not $pool.isBroker) -}}
    {{- $found = append $found (printf "pools.%s.rack has no effect, because the pool has no brokers." $pool.name) -}}
  {{- end -}}
  {{- range keys (pick $pool.podLabels "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "dohle/pool" "dohle/broker") | sortAlpha -}}
    {{- $found = append $found (printf "%s in podLabels has no effect, because the chart sets it." .) -}}
  {{- end -}}
  {{- $file := print "\n" (include "dohle.serverProperties" (list $ $pool)) -}}
  {{- range $pool.env -}}
    {{- $name := include "dohle.propertyOfVariable" .name -}}
    {{- if and $name (contains (printf "\n%s=" $name) $file) -}}
      {{- $found = append $found (printf "%s in the settings has no effect, because env has %s." $name .name) -}}
    {{- else if or (and (eq .name "POD_NAME") (not (contains "metadata.name\"" (toJson .)))) (and (eq .name "HOST_IP") (not (contains "status.hostIP\"" (toJson .)))) -}}
      {{- $found = append $found (printf "%s in env has no effect, because the chart sets it." .name) -}}
    {{- end -}}
  {{- end -}}
  {{- range $lesser, $greater := dict "log.retention.hours" "log.retention.(ms|minutes)" "log.retention.minutes" "log.retention.ms" "log.roll.hours" "log.roll.ms" "log.roll.jitter.hours" "log.roll.jitter.ms" -}}
    {{- $winner := regexFind (printf "\n%s=" $greater) $file | trimAll "\n=" -}}
    {{- if and $winner (contains (printf "\n%s=" $lesser) $file) -}}
      {{- $found = append $found (printf "%s has no effect, because %s is set." $lesser $winner) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- uniq $found | join "\n" -}}
{{- end -}}
