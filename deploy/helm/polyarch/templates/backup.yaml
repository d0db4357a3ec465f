{{- if .Values.backup.enabled }}
{{- $upload := .Values.backup.upload }}
{{- if not (and $upload.image (or $upload.command $upload.args)) }}
{{- fail "backup.upload needs an image, and a command that uploads $BACKUP_FILE" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "polyarch.name" . }}-backup
  labels: {{- include "polyarch.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  suspend: {{ .Values.maintenance }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int .Values.backup.deadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "polyarch.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "polyarch.pod" . | nindent 10 }}
          restartPolicy: Never
          # The upload starts only after a complete backup. Through a pipe, it would also store a truncated one.
          initContainers:
            - name: backup
              {{- include "polyarch.container" . | nindent 14 }}
              command:
                - sh
                - -ec
                - |
                  umask 077
                  placements=$(polyarch placement list)
                  if [ -z "$placements" ]; then exec polyarch backup - > /tmp/backup.tar; fi
                  polyarch backup /tmp/backup --all-placements
                  tar -C /tmp/backup -cf /tmp/backup.tar root placements
              env:
                - {name: POLYARCH_PROFILE, value: /etc/polyarch/client/client.toml}
              volumeMounts:
                - {name: certs, mountPath: /etc/polyarch/certs, readOnly: true}
                - {name: client, mountPath: /etc/polyarch/client, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          containers:
            {{- $env := list (dict "name" "BACKUP_FILE" "value" "/tmp/backup.tar") (dict "name" "HOME" "value" "/tmp") }}
            {{- $container := dict "name" "upload" "securityContext" .Values.securityContext }}
            {{- range $field, $value := $upload }}{{ $_ := set $container $field $value }}{{ end }}
            {{- $_ := set $container "env" (concat $env ($upload.env | default list)) }}
            {{- $_ := set $container "volumeMounts" (list (dict "name" "tmp" "mountPath" "/tmp")) }}
            {{- list $container | toYaml | nindent 12 }}
          volumes:
            - name: certs
              secret:
                secretName: {{ include "polyarch.secret" . }}
                defaultMode: 288 # 0440
                items:
                  - {key: ca.pem, path: ca.pem}
                  - {key: client-admin.pem, path: client-admin.pem}
                  - {key: client-admin.key, path: client-admin.key}
            - name: client
              configMap:
                name: {{ include "polyarch.name" . }}-client
            - name: tmp
              {{- .Values.backup.volume | default (dict "emptyDir" dict) | toYaml | nindent 14 }}
{{- end }}
