{{/* Names, addresses and labels. Each template takes the root context. */}}

{{- define "dohle.name" -}}
{{- .Values.fullnameOverride | default (contains "dohle" .Release.Name | ternary .Release.Name (printf "%s-dohle" .Release.Name)) -}}
{{- end -}}

{{/* The name of the Service to which clients connect first. */}}
{{- define "dohle.host" -}}
{{ include "dohle.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* What follows the name of a pod in its DNS name. All pools share it, so that one wildcard covers every present and future pod. */}}
{{- define "dohle.domain" -}}
{{ include "dohle.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "dohle.commonName" -}}
{{ .Values.tls.commonName | default (include "dohle.name" .) }}
{{- end -}}

{{- define "dohle.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "dohle.name" .)) }}
{{- end -}}

{{- define "dohle.clientProtocol" -}}
{{ eq .Values.clients.authentication "password" | ternary "SASL_SSL" "SSL" }}
{{- end -}}

{{/* Selectors and claim templates are immutable, and a new label restarts a pod. So these labels contain no version. */}}
{{- define "dohle.releaseLabels" -}}
app.kubernetes.io/name: dohle
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "dohle.nodeLabels" -}}
{{ include "dohle.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "dohle.labels" -}}
{{ include "dohle.releaseLabels" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The start of `metadata`. Takes the root context and what follows the common start of the name. */}}
{{- define "dohle.metadata" -}}
{{- $root := first . -}}
name: {{ include "dohle.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "dohle.labels" $root | nindent 2 }}
{{- end -}}
