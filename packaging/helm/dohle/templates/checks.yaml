{{- /* Refuses values that values.schema.json cannot judge, or not with a remedy. This file renders nothing. */ -}}
{{- $name := include "dohle.name" . -}}
{{- $brokers := include "dohle.brokers" . | fromJsonArray -}}

{{- if not .Values.clusterId -}}
  {{- fail "Set clusterId. `dohle storage random-uuid` makes one. Keep it with your values, because it can never change." -}}
{{- else if not (regexMatch "^[A-Za-z0-9_-]{22}$" .Values.clusterId) -}}
  {{- fail "clusterId must be 22 characters of URL-safe Base64. `dohle storage random-uuid` makes one." -}}
{{- else if has .Values.clusterId (list "5L6g3nShT-eMCtK--X86sw" "4L6g3nShT-eMCtK--X86sw" "MkU3OEVBNTcwNTJENDM2Qk" "MkU3OEVBNTcwNTJENDM2Qg") -}}
  {{- fail "This clusterId is public, so failed logins would reveal which users exist. `dohle storage random-uuid` makes another." -}}
{{- end -}}

{{- if eq (empty .Values.tls.existingSecret) (not .Values.tls.certManager.enabled) -}}
  {{- fail (printf "Set either tls.existingSecret or tls.certManager.enabled. The Secret needs tls.crt, tls.key and ca.crt, with a certificate for the common name %s and the hosts %s and *.%s." (include "dohle.commonName" .) (include "dohle.host" .) (include "dohle.domain" .)) -}}
{{- end -}}
{{- if and (include "dohle.passwordMechanism" .) (not .Values.clients.admin.existingSecret) -}}
  {{- fail (printf "Set clients.admin.existingSecret to a Secret whose key `%s` has the password of the first user." .Values.clients.admin.key) -}}
{{- end -}}

{{- with .Values.clients.sasl -}}
  {{- if ne (eq $.Values.clients.authentication "sasl") (not (empty .mechanisms)) -}}
    {{- fail "clients.authentication=sasl and clients.sasl.mechanisms need each other." -}}
  {{- end -}}
  {{- $mechanisms := .mechanisms -}}
  {{- range $mechanism, $given := dict "PLAIN" (or .plain.existingSecret .plain.users) "GSSAPI" .kerberos.existingSecret "OAUTHBEARER" (values .oauth | compact) -}}
    {{- if and $given (not (has $mechanism $mechanisms)) -}}
      {{- fail (printf "clients.sasl has values for %s, which is not in clients.sasl.mechanisms." $mechanism) -}}
    {{- end -}}
  {{- end -}}
  {{- if ne (empty .plain.users) (empty .plain.existingSecret) -}}
    {{- fail "clients.sasl.plain.users and clients.sasl.plain.existingSecret need each other." -}}
  {{- else if has $.Values.clients.admin.name .plain.users -}}
    {{- fail "Remove the administrator from clients.sasl.plain.users. That password is in clients.admin.existingSecret." -}}
  {{- else if has (include "dohle.commonName" $) .plain.users -}}
    {{- fail (printf "%s in clients.sasl.plain.users would be the nodes' super user. Give that user another name." (include "dohle.commonName" $)) -}}
  {{- else if and (has "OAUTHBEARER" .mechanisms) (not (and .oauth.jwksUrl .oauth.issuer .oauth.audience)) -}}
    {{- fail "OAUTHBEARER needs jwksUrl, issuer and audience in clients.sasl.oauth." -}}
  {{- else if and (has "GSSAPI" .mechanisms) (not .kerberos.existingSecret) -}}
    {{- fail "GSSAPI needs clients.sasl.kerberos.existingSecret, a Secret with the keys keytab and krb5.conf." -}}
  {{- end -}}
{{- end -}}

{{- if not (include "dohle.founders" . | fromJsonArray) -}}
  {{- fail "No pool with the role controller has replicas." -}}
{{- else if not $brokers -}}
  {{- fail "No pool with the role broker has replicas." -}}
{{- end -}}

{{- $minimums := list -}}
{{- range $pool := include "dohle.pools" . | fromJsonArray -}}
  {{- if gt (len (print $name "-" $pool.name)) 48 -}}
    {{- fail (printf "The name %s-%s has more than 48 characters. Set a shorter fullnameOverride." $name $pool.name) -}}
  {{- end -}}
  {{- range $pool.volumes -}}
    {{- /* Kubernetes would replace a volume with the name of a claim in silence. */ -}}
    {{- if regexMatch "^(settings|cluster|tls|admin|users|kerberos|tmp|(disk|secret)-[0-9]+)$" .name -}}
      {{- fail (printf "The chart has a volume named %s. Give yours another name." .name) -}}
    {{- end -}}
  {{- end -}}
  {{- $wanted := include "dohle.wanted" $pool | fromJson -}}
  {{- $minimums = append $minimums (get $wanted "min.insync.replicas" | toString) -}}
  {{- range $property := list "default.replication.factor" "offsets.topic.replication.factor" "transaction.state.log.replication.factor" "share.coordinator.state.topic.replication.factor" -}}
    {{- $factor := get $wanted $property | int -}}
    {{- if gt $factor (len $brokers) -}}
      {{- fail (printf "%s is %d, but the number of brokers is %d. Add brokers, or lower it in nodes.config as examples/one-node.yaml does." $property $factor (len $brokers)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if gt (len (uniq $minimums)) 1 -}}
  {{- fail "The pools differ in min.insync.replicas, but the cluster has only one value. Set it in nodes.config." -}}
{{- end -}}

{{- with .Values.external -}}
  {{- if and .type (ne .type "NodePort") (not .host) -}}
    {{- fail (printf "external.type %s needs external.host, such as \"kafka-{{ .id }}.example.com\"." .type) -}}
  {{- else if and (eq .type "TLSRoute") (not (and .bootstrap.host .tlsRoute.parentRefs)) -}}
    {{- fail "external.type TLSRoute needs external.bootstrap.host and external.tlsRoute.parentRefs." -}}
  {{- else if and .type (not .host) $.Values.tls.certManager.enabled (not $.Values.tls.certManager.ipAddresses) -}}
    {{- fail "Without external.host, brokers advertise the addresses of the Kubernetes nodes. List those in tls.certManager.ipAddresses." -}}
  {{- end -}}
{{- end -}}
{{- if .Values.external.type -}}
  {{- $type := .Values.external.type -}}
  {{- $taken := dict -}}
  {{- range $brokers -}}
    {{- if or (not (regexMatch "^[1-9][0-9]*$" .port)) (gt (int .port) 65535) -}}
      {{- fail (printf "external.port gives %q for %s, which is not a port." .port .pod) -}}
    {{- end -}}
    {{- if not (regexMatch "^[][A-Za-z0-9._:-]*$" .host) -}}
      {{- fail (printf "external.host gives %q for %s, which is not a host." .host .pod) -}}
    {{- end -}}
    {{- $address := get (dict "NodePort" .port "TLSRoute" .host "LoadBalancer" (print .host ":" .port)) $type -}}
    {{- if hasKey $taken $address -}}
      {{- $remedy := eq $type "NodePort" | ternary "external.port, such as \"{{ add 30100 .id }}\"" "external.host, such as \"kafka-{{ .id }}.example.com\"" -}}
      {{- fail (printf "%s and %s would both be reached at %s. Use the id in %s." (get $taken $address) .pod $address $remedy) -}}
    {{- end -}}
    {{- $_ := set $taken $address .pod -}}
  {{- end -}}
{{- end -}}

{{- if and .Values.monitoring.podMonitor.enabled .Values.networkPolicy.enabled (not .Values.networkPolicy.monitoringFrom) -}}
  {{- fail "The NetworkPolicy would keep Prometheus out. Name its pods in networkPolicy.monitoringFrom, as examples/monitoring.yaml does." -}}
{{- end -}}
