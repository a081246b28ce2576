{{- if .Values.tls.certManager.enabled -}}
{{- $name := include "dohle.name" . -}}
{{- $settings := .Values.tls.certManager -}}
{{- $service := print $name "." .Release.Namespace -}}
{{- $names := list $name $service (print $service ".svc") (include "dohle.host" .) (print "*." (include "dohle.domain" .)) -}}
{{- $addresses := $settings.ipAddresses -}}
{{- if .Values.external.type -}}
  {{- range append (include "dohle.brokers" . | fromJsonArray) .Values.external.bootstrap -}}
    {{- if regexMatch "^[0-9.]+$" .host -}}
      {{- $addresses = append $addresses .host -}}
    {{- else if .host -}}
      {{- $names = append $names .host -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "dohle.metadata" (list . "") | nindent 2 }}
spec:
  secretName: {{ include "dohle.tlsSecret" . }}
  commonName: {{ include "dohle.commonName" . | quote }}
  dnsNames:
    {{- concat $names $settings.dnsNames | uniq | toYaml | nindent 4 }}
  {{- with $addresses }}
  ipAddresses:
    {{- uniq . | toYaml | nindent 4 }}
  {{- end }}
  usages: [digital signature, server auth, client auth]
  duration: {{ $settings.duration }}
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  issuerRef:
    {{- $settings.issuerRef | default (dict "name" (print $name "-ca")) | toYaml | nindent 4 }}
{{- if not $settings.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "dohle.metadata" (list . "-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "dohle.metadata" (list . "-ca") | nindent 2 }}
spec:
  isCA: true
  secretName: {{ $name }}-ca
  commonName: {{ $name }} CA
  duration: 87600h
  # With a new key, nodes and clients would refuse each other until all have the new CA.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef:
    name: {{ $name }}-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "dohle.metadata" (list . "-ca") | nindent 2 }}
spec:
  ca:
    secretName: {{ $name }}-ca
{{- end }}
{{- end }}
