{{/* The settings files. */}}

{{/* `jaas` is for passwords between the quotes of a JAAS line. With `dir`, one with a quote could add users to it. */}}
{{- define "dohle.providers" -}}
config.providers=dir,file,jaas
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.dir.param.allowed.paths=/etc/dohle
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.file.param.allowed.paths=/etc/dohle
config.providers.jaas.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.jaas.param.allowed.paths=/etc/dohle
config.providers.jaas.param.escape=jaas
{{- end -}}

{{- define "dohle.trustStore" -}}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/dohle/tls/ca.crt
{{- end -}}

{{/* Takes the folder of a Secret. A store is read again after a renewal, unlike a key from a config provider. */}}
{{- define "dohle.keyStore" -}}
ssl.keystore.type=PEM
ssl.keystore.location={{ . }}
{{- end -}}

{{/* For tools that act as a node. Takes the root context. */}}
{{- define "dohle.adminProperties" -}}
bootstrap.servers={{ include "dohle.host" . }}:9094
security.protocol=SSL
{{ include "dohle.keyStore" "/etc/dohle/tls" }}
{{ include "dohle.trustStore" . }}
{{- end -}}

{{/* For tools that connect as applications do. Takes the root context. */}}
{{- define "dohle.clientProperties" -}}
bootstrap.servers={{ include "dohle.host" . }}:9092
security.protocol={{ include "dohle.clientProtocol" . }}
{{ include "dohle.providers" . }}
{{ include "dohle.trustStore" . }}
{{- if include "dohle.passwordMechanism" . }}
sasl.mechanism={{ include "dohle.passwordMechanism" . }}
sasl.jaas.config={{ include "dohle.login" . }}
{{- else }}
{{ include "dohle.keyStore" "/etc/dohle/tls" }}
{{- end }}
{{- end -}}

{{/* What the chart derives from other values. Takes the root context and a pool. Nothing here may depend on the number of brokers. */}}
{{- define "dohle.derivedProperties" -}}
{{- $root := first . -}}
{{- $pool := last . -}}
{{- $values := $root.Values -}}
{{- $founders := list -}}
{{- $servers := list -}}
{{- range include "dohle.founders" $root | fromJsonArray -}}
  {{- $address := printf "%s.%s:9093" .pod (include "dohle.domain" $root) -}}
  {{- $servers = append $servers $address -}}
  {{- $founders = append $founders (printf "%d@%s" (int .id) $address) -}}
{{- end -}}
{{- $directories := list -}}
{{- range until (int $pool.storage.disks) -}}
  {{- $directories = append $directories (printf "/var/lib/dohle/disk-%d/log" .) -}}
{{- end -}}
{{- $listeners := list -}}
{{- if $pool.isBroker -}}
  {{- $listeners = list "CLIENTS://:9092" "INTERNAL://:9094" -}}
  {{- if $values.external.type -}}
    {{- $listeners = append $listeners "EXTERNAL://:9095" -}}
  {{- end -}}
{{- end -}}
{{- if $pool.isController -}}
  {{- $listeners = append $listeners "CONTROLLER://:9093" -}}
{{- end -}}
{{- $protocol := include "dohle.clientProtocol" $root -}}
{{- $superUsers := list (include "dohle.commonName" $root) -}}
{{- if or (include "dohle.passwordMechanism" $root) (eq $values.clients.authentication "certificate") -}}
  {{- $superUsers = append $superUsers $values.clients.admin.name -}}
{{- end -}}
{{- $superUsers = concat $superUsers $values.clients.superUsers -}}
cluster.id={{ $values.clusterId }}
process.roles={{ sortAlpha $pool.roles | join "," }}
node.id.offset={{ int $pool.idOffset }}
log.dirs={{ join "," $directories }}

controller.quorum.founders={{ join "," $founders }}
controller.quorum.bootstrap.servers={{ join "," $servers }}
{{- if $pool.isController }}
controller.quorum.auto.join.enable=true
{{- end }}

listeners={{ join "," $listeners }}
listener.security.protocol.map=CLIENTS:{{ $protocol }},EXTERNAL:{{ $protocol }},INTERNAL:SSL,CONTROLLER:SSL
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER

{{ include "dohle.providers" $root }}
{{ include "dohle.keyStore" "/etc/dohle/tls" }}
{{ include "dohle.trustStore" $root }}
ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^(?:(?!CN=)(?:[^,\\\\]|\\\\.)+,)*CN=((?:[^,\\\\]|\\\\.)+)(?:,(?!CN=)(?:[^,\\\\]|\\\\.)+)*$/$1/,DEFAULT
{{- with include "dohle.mechanisms" $root | fromJsonArray }}
sasl.enabled.mechanisms={{ join "," . }}
{{- if $pool.isBroker }}
{{- include "dohle.loginProperties" $root }}
{{- end }}
{{- end }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{{ uniq $superUsers | join ";User:" }}
{{- include "dohle.bucketProperties" $root }}
{{- end -}}

{{/* The whole file of a pool. Takes the root context and the pool. */}}
{{- define "dohle.serverProperties" -}}
{{- $root := first . -}}
{{- $pool := last . -}}
{{- $derived := include "dohle.derivedProperties" . -}}
{{- $perPod := list "node.id" "broker.id" "broker.rack" "advertised.listeners" "log.dir" "metadata.log.dir" "controller.quorum.voters" -}}
{{- range $name, $_ := $pool.config -}}
  {{- if or (has $name $perPod) (contains (printf "\n%s=" $name) (print "\n" $derived)) -}}
    {{- fail (printf "The chart derives %s from other values (see values.yaml). Remove it from config." $name) -}}
  {{- end -}}
{{- end -}}
{{- $config := deepCopy $pool.config -}}
{{- $reserved := include "dohle.reservedUsers" $root | fromJsonArray -}}
{{- if and $pool.isBroker $reserved -}}
  {{- $own := print "User:" (join ";User:" $reserved) -}}
  {{- $_ := set $config "reserved.users" (list $own (get $config "reserved.users") | compact | join ";") -}}
{{- end -}}
{{- /* The metrics name topics and groups, and a NetworkPolicy may be off or not enforced. */ -}}
{{- $policy := $root.Values.networkPolicy -}}
{{- $isScraped := or $root.Values.monitoring.podMonitor.enabled (and $policy.enabled $policy.monitoringFrom) -}}
{{- if not (or $isScraped (hasKey (include "dohle.wanted" $pool | fromJson) "monitoring.metrics.local.only")) -}}
  {{- $_ := set $config "monitoring.metrics.local.only" true -}}
{{- end -}}
{{ $derived }}
{{ include "dohle.propertyLines" $config -}}
{{- end -}}

{{/* Takes a map of properties. Each line follows a line end. */}}
{{- define "dohle.propertyLines" -}}
{{- range $name, $value := . -}}
  {{- if kindIs "slice" $value -}}
    {{- $value = join "," $value -}}
  {{- else if kindIs "float64" $value -}}
    {{- if or (ge $value 9007199254740992.0) (le $value -9007199254740992.0) -}}
      {{- fail (printf "Helm rounds numbers as large as that of %s. Put it in quotes, or use --set-string." $name) -}}
    {{- end -}}
    {{- /* Helm would print a million as 1e+06. */ -}}
    {{- $value = toJson $value -}}
  {{- end -}}
  {{- if not (kindIs "invalid" $value) }}
    {{- /* For YAML, all of these end a line. */}}
{{ $name }}={{ toString $value | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" | replace "\u0085" "\\u0085" | replace "\u2028" "\\u2028" | replace "\u2029" "\\u2029" }}
  {{- end -}}
{{- end -}}
{{- end -}}
