{{/* The pod of a node. */}}

{{/* Takes the root context and a pool. */}}
{{- define "dohle.poolLabels" -}}
{{ include "dohle.nodeLabels" (first .) }}
dohle/pool: {{ quote (last .).name }}
{{- end -}}

{{/* A line with the name and the checksum of the pod template of each pool of controllers. Takes the root context. */}}
{{- define "dohle.controllerTemplates" -}}
{{- range include "dohle.pools" . | fromJsonArray -}}
{{- if .isController -}}
{{ .name }} {{ include "dohle.nodeTemplate" (list $ .) | sha256sum }}
{{ end -}}
{{- end -}}
{{- end -}}

{{/* The same for the pools of brokers. */}}
{{- define "dohle.brokerTemplates" -}}
{{- range include "dohle.pools" . | fromJsonArray -}}
{{- if .isBroker -}}
{{ .name }} {{ include "dohle.nodeTemplate" (list $ .) | sha256sum }}
{{ end -}}
{{- end -}}
{{- end -}}

{{/* Takes the name of a variable, and the field of the pod that it shows. */}}
{{- define "dohle.fieldVariable" -}}
name: {{ first . }}
valueFrom: {fieldRef: {fieldPath: {{ last . | quote }}}}
{{- end -}}

{{/* Takes the root context and a pool. Any change of the result restarts the pods of the pool. */}}
{{- define "dohle.nodeTemplate" -}}
{{- $root := first . }}
{{- $pool := last . }}
{{- $name := include "dohle.name" $root }}
{{- $external := $root.Values.external }}
{{- $loginVolumes := $pool.isBroker | ternary (include "dohle.loginVolumes" $root | fromYamlArray) list }}
{{- $host := print "$(POD_NAME)." (include "dohle.domain" $root) }}
{{- $advertised := list }}
{{- /* A running node follows the voters, so other founders need no restart. */}}
{{- $settings := regexReplaceAll "(?m)^controller\\.quorum\\.(founders|bootstrap\\.servers)=.*$" (include "dohle.serverProperties" .) "" }}
{{- if $pool.isBroker }}
  {{- $advertised = list (printf "CLIENTS://%s:9092" $host) (printf "INTERNAL://%s:9094" $host) }}
  {{- if $external.type }}
    {{- $entry := "${file:/etc/dohle/cluster/external.properties:$(POD_NAME).%s}" }}
    {{- $outside := empty $external.host | ternary "$(HOST_IP)" (printf $entry "host") }}
    {{- $advertised = append $advertised (printf "EXTERNAL://%s:%s" $outside (printf $entry "port")) }}
    {{- /* A new template restarts the pods, and a new broker does not. */}}
    {{- $settings = print $settings $external.host $external.port }}
  {{- end }}
{{- end }}
{{- if $pool.isController }}
  {{- $advertised = append $advertised (printf "CONTROLLER://%s:9093" $host) }}
{{- end }}
{{- $variables := list (include "dohle.fieldVariable" (list "POD_NAME" "metadata.name") | fromYaml) }}
{{- $variables = append $variables (include "dohle.fieldVariable" (list "HOST_IP" "status.hostIP") | fromYaml) }}
{{- $variables = append $variables (dict "name" "KAFKA_ADVERTISED_LISTENERS" "value" (join "," $advertised)) }}
{{- if and $pool.isBroker $pool.rack }}
  {{- $variables = append $variables (dict "name" "KAFKA_BROKER_RACK" "value" $pool.rack) }}
{{- else if and $pool.isBroker $pool.rackLabel }}
  {{- $label := printf "metadata.labels['%s']" $pool.rackLabel }}
  {{- $variables = append $variables (include "dohle.fieldVariable" (list "KAFKA_BROKER_RACK" $label) | fromYaml) }}
{{- end }}
{{- if and $pool.isBroker $root.Values.clients.sasl.kerberos.existingSecret }}
  {{- $variables = append $variables (dict "name" "KRB5_CONFIG" "value" "/etc/dohle/kerberos/krb5.conf") }}
{{- end }}
{{- /* Server-side apply refuses a name that appears twice. The last one wins, but the others refer to the first two. */}}
{{- range $own := $pool.env }}
  {{- $others := list }}
  {{- range $variables }}
    {{- if ne .name $own.name }}
      {{- $others = append $others . }}
    {{- end }}
  {{- end }}
  {{- $variables = has $own.name (list "POD_NAME" "HOST_IP") | ternary $variables (append $others $own) }}
{{- end }}
{{- $selector := include "dohle.poolLabels" . | fromYaml }}
metadata:
  labels:
    {{- merge (dict "dohle/broker" (toString $pool.isBroker)) $selector $pool.podLabels | toYaml | nindent 4 }}
  annotations:
    {{- merge (dict "dohle/settings" (sha256sum $settings)) $pool.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "dohle.podAccount" $root | nindent 2 }}
  {{- include "dohle.podSettings" $root | nindent 2 }}
  # The safe stop, five minutes for the controlled shutdown, and time to close the logs.
  terminationGracePeriodSeconds: {{ add (div (get $pool.config "safe.shutdown.timeout.ms" | int64) 1000) 300 60 }}
  {{- range $key, $value := pick $pool "nodeSelector" "affinity" "tolerations" "priorityClassName" "topologySpreadConstraints" }}
  {{- if $value }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if not $pool.topologySpreadConstraints }}
  topologySpreadConstraints:
    {{- range $key, $otherwise := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" "ScheduleAnyway" }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: {{ $otherwise }}
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels:
          {{- toYaml $selector | nindent 10 }}
    {{- end }}
  {{- end }}
  containers:
    - name: dohle
      {{- include "dohle.containerSettings" $root | nindent 6 }}
      {{- if $root.Values.hold }}
      # The first process of a container ignores SIGTERM unless it handles it.
      command: [bash, -c, 'trap "exit 0" TERM; echo "No server runs, because the value hold is set."; sleep infinity & wait']
      {{- else }}
      # The start scripts of the image would write to its root.
      command: [dohle, server, --config, /etc/dohle/settings/server.properties]
      {{- end }}
      env:
        {{- toYaml $variables | nindent 8 }}
      {{- with $pool.envFrom }}
      envFrom:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      ports:
        {{- if $pool.isBroker }}
        - {name: clients, containerPort: 9092}
        - {name: internal, containerPort: 9094}
        {{- if $external.type }}
        - {name: external, containerPort: 9095}
        {{- end }}
        {{- end }}
        {{- if $pool.isController }}
        - {name: controller, containerPort: 9093}
        {{- end }}
        - {name: monitoring, containerPort: 9404}
      {{- /* A held pod keeps its readiness probe and fails it. So a hold that is set by mistake stops only one pod of each pool. */}}
      {{- if not $root.Values.hold }}
      # It also answers during the recovery of the logs, so no startup probe is needed.
      livenessProbe:
        httpGet: {path: /health/live, port: monitoring}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      {{- end }}
      readinessProbe:
        httpGet: {path: /health/caught-up, port: monitoring}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 3
      resources:
        {{- toYaml $pool.resources | nindent 8 }}
      # Without subPath, so that renewed files arrive.
      volumeMounts:
        - {name: settings, mountPath: /etc/dohle/settings, readOnly: true}
        - {name: cluster, mountPath: /etc/dohle/cluster, readOnly: true}
        - {name: tls, mountPath: /etc/dohle/tls, readOnly: true}
        {{- range $loginVolumes }}
        - {name: {{ .name }}, mountPath: /etc/dohle/{{ .name }}, readOnly: true}
        {{- end }}
        {{- include "dohle.ownMounts" $pool | nindent 8 }}
        - {name: tmp, mountPath: /tmp}
        {{- range until (int $pool.storage.disks) }}
        - {name: disk-{{ . }}, mountPath: /var/lib/dohle/disk-{{ . }}}
        {{- end }}
  volumes:
    - name: settings
      configMap: {name: {{ $name }}-{{ $pool.name }}-settings}
    - name: cluster
      configMap: {name: {{ $name }}-cluster}
    - name: tls
      secret: {secretName: {{ include "dohle.tlsSecret" $root | quote }}, defaultMode: 0440}
    {{- with $loginVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- include "dohle.ownVolumes" $pool | nindent 4 }}
    - name: tmp
      emptyDir: {}
{{- end -}}
