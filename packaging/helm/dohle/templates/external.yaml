{{- $external := .Values.external -}}
{{- if $external.type -}}
{{- $name := include "dohle.name" . -}}
{{- $bootstrap := $external.bootstrap -}}
{{- $brokers := include "dohle.brokers" . | fromJsonArray -}}
{{- $isBalancer := eq $external.type "LoadBalancer" -}}
{{- $entrances := list (dict "suffix" "-external" "host" $bootstrap.host "port" (first $brokers | default dict).port "nodePort" $bootstrap.nodePort "annotations" $bootstrap.annotations) -}}
{{- range $broker := $brokers -}}
  {{- $context := merge (pick $ "Release" "Values" "Template") $broker (dict "host" "") -}}
  {{- /* JSON has made floats of these, with which `index` and `eq` fail. */ -}}
  {{- $_ := set $context "id" (int $broker.id) -}}
  {{- $_ = set $context "ordinal" (int $broker.ordinal) -}}
  {{- $annotations := dict -}}
  {{- range $key, $template := $external.annotations -}}
    {{- $_ := set $annotations $key (tpl $template $context) -}}
  {{- end -}}
  {{- $entrance := dict "suffix" (printf "-%s-%d" .pool (int .ordinal)) "nodePort" .port "annotations" $annotations -}}
  {{- $entrances = append $entrances (merge $entrance $broker) -}}
{{- end -}}
{{- range $entrances }}
{{- $port := $isBalancer | ternary (int .port) 9095 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "dohle.metadata" (list $ .suffix) | nindent 2 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ eq $external.type "TLSRoute" | ternary "ClusterIP" $external.type }}
  {{- range $key, $value := pick $external "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- if and $isBalancer $value }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if .pod }}
  # A broker leads before it is ready.
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- include "dohle.nodeLabels" $ | nindent 4 }}
    {{- if .pod }}
    statefulset.kubernetes.io/pod-name: {{ .pod }}
    {{- else }}
    dohle/broker: "true"
    {{- end }}
  ports:
    - name: external
      port: {{ $port }}
      targetPort: 9095
      {{- if and (eq $external.type "NodePort") .nodePort }}
      nodePort: {{ int .nodePort }}
      {{- end }}
{{- if eq $external.type "TLSRoute" }}
---
apiVersion: {{ $external.tlsRoute.apiVersion }}
kind: TLSRoute
metadata:
  {{- include "dohle.metadata" (list $ .suffix) | nindent 2 }}
spec:
  parentRefs:
    {{- toYaml $external.tlsRoute.parentRefs | nindent 4 }}
  hostnames: [{{ quote .host }}]
  rules:
    - backendRefs:
        - {name: {{ $name }}{{ .suffix }}, port: {{ $port }}}
{{- end }}
{{- end }}
{{- end }}
