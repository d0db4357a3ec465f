{{/*
`helm upgrade --reuse-values` keeps the defaults of the installed chart. So a template must work without any value that
an earlier chart did not have.
*/}}

{{/* The prefix of all names. The limit is that of a CronJob's name, less "-backup". */}}
{{- define "polyarch.name" -}}
{{- if gt (len .Release.Name) 45 }}{{ fail "the release name must have at most 45 characters" }}{{ end -}}
{{ .Release.Name }}
{{- end }}

{{- define "polyarch.labels" -}}
app.kubernetes.io/name: polyarch
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "polyarch.nodeLabels" -}}
{{ include "polyarch.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The argument is (list ROOT COMPONENT). The chart's own labels win, because selectors depend on them. */}}
{{- define "polyarch.podLabels" -}}
{{- $labels := include "polyarch.labels" (first .) | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/component" (last .) }}
{{- range $name, $value := merge $labels ((first .).Values.podLabels | default dict) }}
{{- $_ := set $labels $name (include "polyarch.text" $value) }}
{{- end }}
{{- toYaml $labels }}
{{- end }}

{{- define "polyarch.secret" -}}
{{ .Values.certificatesSecret | default (printf "%s-certs" (include "polyarch.name" .)) }}
{{- end }}

{{- define "polyarch.hasAdminPod" -}}
{{ if dig "enabled" true (.Values.admin | default dict) }}true{{ end }}
{{- end }}

{{- define "polyarch.adminClient" -}}
{{ (.Values.admin).client | default "admin" }}
{{- end }}

{{/* The administrator's key and profile. */}}
{{- define "polyarch.adminVolumes" -}}
{{- $client := include "polyarch.adminClient" . -}}
- name: certs
  secret:
    secretName: {{ (.Values.admin).secret | default (include "polyarch.secret" .) }}
    defaultMode: 288 # 0440
    items:
      - {key: ca.pem, path: ca.pem}
      - {key: client-{{ $client }}.pem, path: client-{{ $client }}.pem}
      - {key: client-{{ $client }}.key, path: client-{{ $client }}.key}
- name: client
  configMap:
    name: {{ include "polyarch.name" . }}-client
{{- end }}

{{/*
The sources of a projected volume with a directory for each pod. It has the files that the settings of the pod's node
name. Only the founder gets the first password, which may be deleted from the Secret once the cluster exists.
*/}}
{{- define "polyarch.issuedFiles" -}}
{{- $settings := include "polyarch.settings" . | fromYaml }}
{{- $required := list }}
{{- $optional := list }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "polyarch.name" $) $ordinal }}
{{- $id := add $.Values.region.firstServerId $ordinal | toString }}
{{- range $name, $value := $settings }}
{{- if hasPrefix "/etc/polyarch/certs/" $value }}
{{- $file := base $value | replace "{server_id}" $id | replace "{ordinal}" (toString $ordinal) | replace "{hostname}" $pod }}
{{- $item := dict "key" $file "path" (printf "%s/%s" $pod $file) }}
{{- if ne $name "POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE" }}
{{- $required = append $required $item }}
{{- else if eq $id (get $settings "POLYARCH_BOOTSTRAP_FOUNDER") }}
{{- $optional = append $optional $item }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
- secret:
    name: {{ include "polyarch.secret" . }}
    items: {{- uniq $required | toYaml | nindent 6 }}
{{- if $optional }}
- secret:
    name: {{ include "polyarch.secret" . }}
    optional: true
    items: {{- toYaml $optional | nindent 6 }}
{{- end }}
{{- end }}

{{/* What all containers with Polyarch's image have in common. */}}
{{- define "polyarch.container" -}}
{{- $repository := required "set image.repository to the image built from deploy/Dockerfile" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (include "polyarch.text" (.Values.image.tag | default .Chart.AppVersion)) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* What their pods have in common. */}}
{{- define "polyarch.pod" -}}
{{- with .Values.serviceAccountName -}}
serviceAccountName: {{ quote . }}
{{ end -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ include "polyarch.texts" .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "polyarch.localDomain" -}}
{{ include "polyarch.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of all pods under a domain, as a JSON list. The argument is (list ROOT DOMAIN). */}}
{{- define "polyarch.addresses" -}}
{{- $root := first . }}
{{- $domain := last . }}
{{- $addresses := list }}
{{- range until (int $root.Values.replicas) }}
{{- $addresses = append $addresses (printf "%s-%d.%s:7400" (include "polyarch.name" $root) . $domain) }}
{{- end }}
{{- toJson $addresses }}
{{- end }}

{{/* The environment of a node, as a map of texts. */}}
{{- define "polyarch.settings" -}}
{{- $texts := dict }}
{{- range $layer := list (include "polyarch.defaultSettings" . | fromYaml) .Values.settings }}
{{- range $name, $value := $layer }}{{ $_ := set $texts $name (include "polyarch.text" $value) }}{{ end }}
{{- end }}
{{- toYaml $texts }}
{{- end }}

{{- define "polyarch.defaultSettings" -}}
{{- $domain := .Values.region.domain | default (include "polyarch.localDomain" .) }}
{{- $peers := concat (include "polyarch.addresses" (list . $domain) | fromJsonArray) .Values.region.peers -}}
POLYARCH_REPLICA_FIRST_SERVER_ID: {{ int .Values.region.firstServerId }}
POLYARCH_ADVERTISE: "{hostname}.{{ $domain }}:7400"
POLYARCH_PEERS: {{ toJson (uniq $peers) }}
POLYARCH_CA: /etc/polyarch/certs/ca.pem
POLYARCH_CERT: /etc/polyarch/certs/node-{server_id}.pem
POLYARCH_KEY: /etc/polyarch/certs/node-{server_id}.key
{{- if eq (int .Values.region.firstServerId) 1 }}
POLYARCH_BOOTSTRAP_FOUNDER: 1
POLYARCH_BOOTSTRAP_VOTERS: {{ ternary "[1, 2, 3]" "[1]" (ge (int .Values.replicas) 3) }}
POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE: /etc/polyarch/certs/admin-password
{{- else if not .Values.region.peers }}
{{- fail "a release without server 1 only joins: set region.peers to nodes of another region" }}
{{- end }}
POLYARCH_REDIS_ANNOUNCE: "{hostname}.{{ include "polyarch.name" . }}-nodes.{{ .Release.Namespace }}.svc:6379"
{{- range $gateway, $port := dict "REDIS" 6379 "HTTP" 7480 }}
POLYARCH_{{ $gateway }}_LISTEN: 0.0.0.0:{{ $port }}
POLYARCH_{{ $gateway }}_TLS: true
POLYARCH_{{ $gateway }}_CERT: /etc/polyarch/certs/gateway.pem
POLYARCH_{{ $gateway }}_KEY: /etc/polyarch/certs/gateway.key
{{- end }}
{{- end }}

{{/* A map as JSON, with each value as text. Kubernetes rejects numbers and booleans in annotations and selectors. */}}
{{- define "polyarch.texts" -}}
{{- $texts := dict }}
{{- range $name, $value := . }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $texts $name (include "polyarch.text" $value) }}{{ end }}
{{- end }}
{{- toJson $texts }}
{{- end }}

{{/* A value as text. `toString` would print a large number with an exponent. */}}
{{- define "polyarch.text" -}}
{{- if kindIs "slice" . }}{{ join "," . }}{{ else if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}
