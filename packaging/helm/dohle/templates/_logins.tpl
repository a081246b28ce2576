{{/* How clients log in with SASL. Each template takes the root context. */}}

{{/* A list for fromJsonArray, which is empty for clients with certificates. */}}
{{- define "dohle.mechanisms" -}}
{{- get (dict "password" (list "SCRAM-SHA-512") "sasl" .Values.clients.sasl.mechanisms "certificate" list) .Values.clients.authentication | toJson -}}
{{- end -}}

{{/* The first mechanism that takes the administrator's password. Empty if there is none. */}}
{{- define "dohle.passwordMechanism" -}}
{{- without (include "dohle.mechanisms" . | fromJsonArray) "OAUTHBEARER" "GSSAPI" | first | default "" -}}
{{- end -}}

{{/* The names of the chart's own accounts, which no token or ticket may give, as a list for fromJsonArray. */}}
{{- define "dohle.reservedUsers" -}}
{{- $mechanisms := include "dohle.mechanisms" . | fromJsonArray -}}
{{- $names := list -}}
{{- if or (has "OAUTHBEARER" $mechanisms) (has "GSSAPI" $mechanisms) -}}
  {{- $names = list (include "dohle.commonName" .) .Values.clients.admin.name -}}
  {{- if .Values.registry.enabled -}}
    {{- $names = append $names .Values.registry.user -}}
  {{- end -}}
{{- end -}}
{{- range .Values.clients.superUsers -}}
  {{- $names = without $names . -}}
{{- end -}}
{{- uniq $names | toJson -}}
{{- end -}}

{{- define "dohle.loginModule" -}}
org.apache.kafka.common.security.{{ eq (include "dohle.passwordMechanism" .) "PLAIN" | ternary "plain.PlainLoginModule" "scram.ScramLoginModule" }}
{{- end -}}

{{/* The administrator's account for that mechanism. */}}
{{- define "dohle.login" -}}
{{ include "dohle.loginModule" . }} required {{ include "dohle.account" . }};
{{- end -}}

{{- define "dohle.account" -}}
username="{{ .Values.clients.admin.name }}" password="${jaas:/etc/dohle/admin:password}"
{{- end -}}

{{/* The properties of a broker, each after a line end. */}}
{{- define "dohle.loginProperties" -}}
{{- $sasl := .Values.clients.sasl -}}
{{- range $mechanism := include "dohle.mechanisms" . | fromJsonArray -}}
{{- range $listener := empty $.Values.external.type | ternary (list "clients") (list "clients" "external") -}}
{{- $prefix := printf "listener.name.%s.%s.sasl" $listener (lower $mechanism) -}}
{{- if eq $mechanism "PLAIN" }}
{{ $prefix }}.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required "user_{{ $.Values.clients.admin.name }}"="${jaas:/etc/dohle/admin:password}"
  {{- range $sasl.plain.users }} "user_{{ . }}"="${jaas:/etc/dohle/users:{{ . }}}"{{ end }};
{{- else if eq $mechanism "OAUTHBEARER" }}
{{ $prefix }}.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required
  {{- with $sasl.oauth.trustStore }} ssl.truststore.type="PEM" ssl.truststore.location="{{ . }}"{{ end }};
{{ $prefix }}.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
{{- else if eq $mechanism "GSSAPI" }}
{{ $prefix }}.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab="/etc/dohle/kerberos/keytab" principal="*";
{{- else }}
{{ $prefix }}.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required {{ include "dohle.account" $ }};
{{- end -}}
{{- end -}}
{{- if eq $mechanism "OAUTHBEARER" }}
sasl.oauthbearer.jwks.endpoint.url={{ $sasl.oauth.jwksUrl }}
sasl.oauthbearer.expected.issuer={{ $sasl.oauth.issuer }}
sasl.oauthbearer.expected.audience={{ $sasl.oauth.audience }}
{{- else if eq $mechanism "GSSAPI" }}
sasl.kerberos.service.name={{ $sasl.kerberos.serviceName }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The volumes that those properties refer to, as a list for fromYamlArray. Each belongs at /etc/dohle/NAME. */}}
{{- define "dohle.loginVolumes" -}}
{{- if include "dohle.passwordMechanism" . }}
{{ include "dohle.adminVolume" . }}
{{- end }}
{{- /* With `items`, the pod's events name a missing key. */}}
{{- with .Values.clients.sasl.plain }}
{{- if .users }}
- name: users
  secret:
    secretName: {{ quote .existingSecret }}
    defaultMode: 0440
    items:
      {{- range .users }}
      - {key: {{ quote . }}, path: {{ quote . }}}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.clients.sasl.kerberos.existingSecret }}
- name: kerberos
  secret:
    secretName: {{ quote . }}
    defaultMode: 0440
    items: [{key: keytab, path: keytab}, {key: krb5.conf, path: krb5.conf}]
{{- end }}
{{- end -}}
