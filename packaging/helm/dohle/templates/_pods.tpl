{{/* What the pods of nodes, the console, the registry, Jobs and the test have in common. Each template takes the root context, unless it says otherwise. */}}

{{- define "dohle.podAccount" -}}
automountServiceAccountToken: {{ .Values.serviceAccount.automountToken }}
{{- with include "dohle.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end -}}

{{- define "dohle.podSettings" -}}
# The variables of a Service named "kafka" would be read as properties.
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "dohle.containerSettings" -}}
{{- with .Values.image -}}
image: {{ .digest | empty | ternary (printf "%s:%s" .repository (.tag | default (replace "+" "_" $.Chart.AppVersion))) (printf "%s@%s" .repository .digest) | quote }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}

{{- define "dohle.adminVolume" -}}
- name: admin
  secret:
    secretName: {{ quote .Values.clients.admin.existingSecret }}
    defaultMode: 0440
    items:
      - key: {{ quote .Values.clients.admin.key }}
        path: password
{{- end -}}

{{/* These two take a pool or the values of the console or the registry, and give the mounts and the volumes that the user has added. */}}
{{- define "dohle.ownMounts" -}}
{{- range $number, $secret := .secrets }}
- {name: secret-{{ $number }}, mountPath: /etc/dohle/secrets/{{ $secret }}, readOnly: true}
{{- end }}
{{- with .volumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "dohle.ownVolumes" -}}
{{- range $number, $secret := .secrets }}
- name: secret-{{ $number }}
  secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
{{- end }}
{{- with .volumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/*
The spec of a pod that runs a script of the folder `files`. Takes the root context, the name of the script and its argument.
The script and the new values are part of the pod, because a hook runs before Helm has changed any ConfigMap.
*/}}
{{- define "dohle.scriptPod" -}}
{{- $root := first . -}}
{{- $script := index . 1 -}}
{{- $isTest := eq $script "test" -}}
{{- $logsIn := and $isTest (include "dohle.passwordMechanism" $root) -}}
{{- /* The test has neither a token nor a ticket. */ -}}
{{- $isClient := and $isTest (or (ne "" (include "dohle.passwordMechanism" $root)) (eq $root.Values.clients.authentication "certificate")) -}}
{{- $founders := list -}}
{{- range include "dohle.founders" $root | fromJsonArray -}}
  {{- $founders = append $founders (int .id) -}}
{{- end -}}
{{- with $root -}}
restartPolicy: Never
automountServiceAccountToken: false
{{- /* A hook may run before the chart has created its account. */}}
{{- with .Values.jobs.serviceAccountName | default (.Values.serviceAccount.create | ternary "" .Values.serviceAccount.name) }}
serviceAccountName: {{ quote . }}
{{- end }}
{{ include "dohle.podSettings" . }}
{{- with pick .Values.jobs "nodeSelector" "tolerations" }}
{{ toYaml . }}
{{- end }}
containers:
  - name: {{ $script }}
    {{- include "dohle.containerSettings" . | nindent 4 }}
    command:
      - bash
      - -c
      # Kubernetes turns each $$ back into $, and then replaces no $(NAME).
      - |
        {{- include "dohle.file" (list . (print $script ".sh")) | replace "$" "$$" | nindent 8 }}
      - {{ $script }}
    args: {{ index $ 2 | toJson }}
    env:
      - name: CLIENT_PROPERTIES
        value: |
          {{- include ($isClient | ternary "dohle.clientProperties" "dohle.adminProperties") . | nindent 10 }}
      - name: SERVER
        value: {{ include "dohle.host" . }}:{{ $isClient | ternary 9092 9094 }}
      - name: MEMBERS
        value: |
          {{- include "dohle.memberLines" . | trim | nindent 10 }}
      {{- if eq $script "check" }}
      - name: SETTINGS
        value: {{ include "dohle.settingLines" . | trim | replace "$" "$$" | quote }}
      - name: BROKER_TEMPLATES
        value: {{ include "dohle.brokerTemplates" . | trim | quote }}
      - name: ADMIN
        value: {{ empty (include "dohle.passwordMechanism" .) | ternary "" .Values.clients.admin.name | quote }}
      - name: WITHOUT_EFFECT
        value: {{ include "dohle.withoutEffect" . | trim | replace "$" "$$" | quote }}
      {{- else if not $isTest }}
      - name: CLUSTER_ID
        value: {{ quote .Values.clusterId }}
      - name: CONTROLLER_TEMPLATES
        value: |
          {{- include "dohle.controllerTemplates" . | trim | nindent 10 }}
      - name: DOMAIN
        value: {{ include "dohle.domain" . }}
      - name: FOUNDERS
        value: {{ join " " $founders | quote }}
      {{- end }}
    resources:
      {{- toYaml .Values.jobs.resources | nindent 6 }}
    volumeMounts:
      - {name: tmp, mountPath: /tmp}
      - {name: tls, mountPath: /etc/dohle/tls, readOnly: true}
      {{- if $logsIn }}
      - {name: admin, mountPath: /etc/dohle/admin, readOnly: true}
      {{- else if not $isTest }}
      - {name: cluster, mountPath: /etc/dohle/cluster, readOnly: true}
      {{- end }}
volumes:
  - name: tmp
    emptyDir: {}
  # Argo CD also runs the Jobs at the first installation, before these exist.
  - name: tls
    secret:
      secretName: {{ include "dohle.tlsSecret" . | quote }}
      defaultMode: 0440
      optional: true
  {{- if $logsIn }}
  {{- include "dohle.adminVolume" . | nindent 2 }}
  {{- else if not $isTest }}
  - name: cluster
    configMap:
      name: {{ include "dohle.name" . }}-cluster
      optional: true
  {{- end }}
{{- end -}}
{{- end -}}
