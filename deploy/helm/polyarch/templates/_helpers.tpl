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

{{- define "polyarch.secret" -}}
{{ .Values.certificatesSecret | default (printf "%s-certs" (include "polyarch.name" .)) }}
{{- end }}

{{/* What the containers of the nodes and of the backup have in common. */}}
{{- define "polyarch.container" -}}
{{- $repository := required "set image.repository to the image built from deploy/Dockerfile" .Values.image.repository -}}
image: {{ printf "%s:%v" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* What their pods have in common. */}}
{{- define "polyarch.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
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

{{/* The environment of a node, as a map. */}}
{{- define "polyarch.settings" -}}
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
{{- range $gateway, $port := dict "REDIS" 6379 "HTTP" 7480 }}
POLYARCH_{{ $gateway }}_LISTEN: 0.0.0.0:{{ $port }}
POLYARCH_{{ $gateway }}_TLS: true
POLYARCH_{{ $gateway }}_CERT: /etc/polyarch/certs/gateway.pem
POLYARCH_{{ $gateway }}_KEY: /etc/polyarch/certs/gateway.key
{{- end }}
POLYARCH_PROFILE: /etc/polyarch/client/client.toml
{{- end }}

{{/* A value as a node reads it. `toString` would print a large number with an exponent. */}}
{{- define "polyarch.settingText" -}}
{{- if kindIs "slice" . }}{{ join "," . }}{{ else if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}
