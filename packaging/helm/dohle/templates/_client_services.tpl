{{/*
What the console and the schema registry have in common. Each is an ordinary client that serves HTTP. Unless it says
otherwise, a template takes a dict with `root`, the `name` of the service in the values and on the command line, and
its `port`.
*/}}

{{- define "dohle.serviceLabels" -}}
{{ include "dohle.releaseLabels" .root | fromYaml | merge (dict "app.kubernetes.io/component" .name) | toYaml }}
{{- end -}}

{{/* Refuses the values that neither can have. */}}
{{- define "dohle.checkService" -}}
{{- $values := get .root.Values .name -}}
{{- if and (eq .root.Values.clients.authentication "certificate") (not $values.existingSecret) -}}
  {{- fail (printf "Set %s.existingSecret to a Secret with tls.crt and tls.key. The %s needs a certificate of its own, as every client does." .name .name) -}}
{{- else if eq $values.existingSecret (include "dohle.tlsSecret" .root) -}}
  {{- fail (printf "%s.existingSecret must not be the Secret of the nodes, whose key lets its holder act as a broker or controller." .name) -}}
{{- else if hasKey $values.config (print .name ".listener") -}}
  {{- fail (printf "The chart derives %s.listener from other values (see values.yaml). Remove it from %s.config." .name .name) -}}
{{- end -}}
{{- end -}}

{{/*
The ConfigMap and the Deployment. The dict also has:
  replicas
  host      of the listener; one that is empty means that other pods reach it
  config    its properties
  login     more lines for its client
  secrets   the `secret` of a volume by its name, which belongs at /etc/dohle/NAME
*/}}
{{- define "dohle.serviceDeployment" -}}
{{- $root := .root -}}
{{- $values := get $root.Values .name -}}
{{- $selector := include "dohle.serviceLabels" . | fromYaml -}}
{{- $secrets := deepCopy .secrets -}}
{{- $client := list (printf "bootstrap.servers=%s:9092" (include "dohle.host" $root)) (print "security.protocol=" (include "dohle.clientProtocol" $root)) (include "dohle.trustStore" $root) -}}
{{- if eq $root.Values.clients.authentication "certificate" -}}
  {{- $client = append $client (include "dohle.keyStore" "/etc/dohle/certificate") -}}
  {{- $_ := set $secrets "certificate" (dict "secretName" $values.existingSecret) -}}
{{- end -}}
{{- $settings := print (include "dohle.providers" $root) "\n" .name ".listener=" .host ":" .port (include "dohle.propertyLines" .config) -}}
{{- $files := dict "client.properties" (concat $client .login | join "\n") (print .name ".properties") $settings -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "dohle.metadata" (list $root (print "-" .name)) | nindent 2 }}
data:
  {{- toYaml $files | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "dohle.metadata" (list $root (print "-" .name)) | nindent 2 }}
spec:
  replicas: {{ .replicas }}
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge dict $selector $values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "dohle/settings" (toJson $files | sha256sum)) $values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "dohle.podAccount" $root | nindent 6 }}
      {{- include "dohle.podSettings" $root | nindent 6 }}
      {{- range $key, $value := pick $values "nodeSelector" "tolerations" }}
      {{- if $value }}
      {{- dict $key $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if gt (int .replicas) 1 }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- toYaml $selector | nindent 14 }}
        {{- end }}
      {{- end }}
      containers:
        - name: {{ .name }}
          {{- include "dohle.containerSettings" $root | nindent 10 }}
          command: [dohle, {{ .name }}, --config, /etc/dohle/settings/{{ .name }}.properties, --command-config, /etc/dohle/settings/client.properties]
          {{- range $key, $value := pick $values "env" "envFrom" "resources" }}
          {{- if $value }}
          {{- dict $key $value | toYaml | nindent 10 }}
          {{- end }}
          {{- end }}
          {{- if not .host }}
          ports:
            - {name: {{ .name }}, containerPort: {{ .port }}}
          {{- /* The kubelet cannot log in, and a registry must stay in its Service while the brokers are away. */}}
          readinessProbe:
            tcpSocket: {port: {{ .name }}}
            periodSeconds: 5
          livenessProbe:
            tcpSocket: {port: {{ .name }}}
            periodSeconds: 10
            failureThreshold: 6
          {{- end }}
          volumeMounts:
            - {name: settings, mountPath: /etc/dohle/settings, readOnly: true}
            - {name: tls, mountPath: /etc/dohle/tls, readOnly: true}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/dohle/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- include "dohle.ownMounts" $values | nindent 12 }}
      volumes:
        - name: settings
          configMap: {name: {{ include "dohle.name" $root }}-{{ .name }}}
        # The {{ .name }} never gets the key of the nodes.
        - name: tls
          secret:
            secretName: {{ include "dohle.tlsSecret" $root | quote }}
            defaultMode: 0440
            items: [{key: ca.crt, path: ca.crt}]
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret:
            {{- toYaml $secret | nindent 12 }}
            defaultMode: 0440
        {{- end }}
        {{- include "dohle.ownVolumes" $values | nindent 8 }}
{{- end -}}

{{/* The Service and its NetworkPolicy. The dict also has the peers `from`, of which none means everyone. */}}
{{- define "dohle.serviceAccess" -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "dohle.metadata" (list .root (print "-" .name)) | nindent 2 }}
spec:
  selector:
    {{- include "dohle.serviceLabels" . | nindent 4 }}
  ports:
    - {name: {{ .name }}, port: {{ .port }}}
{{- if .root.Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "dohle.metadata" (list .root (print "-" .name)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "dohle.serviceLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: {{ .port }}}]
      {{- with .from }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end -}}

{{/* These take the root context. */}}
{{- define "dohle.registryUrl" -}}
{{- if include "dohle.registryNeedsProxy" . -}}
{{ get .Values.registry.config "registry.proxy.url" }}
{{- else -}}
{{ empty .Values.registry.tlsSecret | ternary "http" "https" }}://{{ include "dohle.name" . }}-registry.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:8081
{{- end -}}
{{- end -}}

{{/* Not empty if callers would send their passwords to the registry's Service in the clear, and the values do not allow that. */}}
{{- define "dohle.registryNeedsProxy" -}}
{{- $isAllowed := get .Values.registry.config "registry.allow.plaintext" | toString | trim | lower | eq "true" -}}
{{- if and (include "dohle.passwordMechanism" .) (not .Values.registry.tlsSecret) (not $isAllowed) -}}
true
{{- end -}}
{{- end -}}

{{/* `read` or `write` if the registry serves callers without a login, and otherwise nothing. */}}
{{- define "dohle.anonymousAccess" -}}
{{- get .Values.registry.config "registry.anonymous.access" | toString | trim | lower | regexFind "^(read|write)$" -}}
{{- end -}}

{{/* The properties with which the console uses the chart's registry, for fromJson, unless that would refuse it. */}}
{{- define "dohle.registryOfConsole" -}}
{{- $config := .Values.console.config -}}
{{- $hasLogin := or (get $config "console.schema.registry.basic.auth.user.info") (get $config "console.schema.registry.bearer.auth.token") -}}
{{- $isAdmitted := or $hasLogin (include "dohle.anonymousAccess" .) -}}
{{- $properties := dict -}}
{{- if and .Values.registry.enabled $isAdmitted (not (hasKey $config "console.schema.registry.url")) -}}
  {{- $_ := set $properties "console.schema.registry.url" (include "dohle.registryUrl" .) -}}
  {{- /* The operator has accepted that the passwords of the registry's callers are not encrypted. */ -}}
  {{- if and $hasLogin (include "dohle.passwordMechanism" .) (hasPrefix "http:" (include "dohle.registryUrl" .)) -}}
    {{- $_ := set $properties "console.allow.plaintext" true -}}
  {{- end -}}
  {{- if and .Values.registry.tlsSecret (not (hasKey $config "console.schema.registry.ssl.truststore.location")) -}}
    {{- $_ := set $properties "console.schema.registry.ssl.truststore.location" "/etc/dohle/tls/ca.crt" -}}
  {{- end -}}
{{- end -}}
{{- toJson $properties -}}
{{- end -}}
