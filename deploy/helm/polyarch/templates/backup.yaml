{{- if .Values.backup.enabled }}
{{- $upload := .Values.backup.upload }}
{{- if not (and $upload.image (or $upload.command $upload.args)) }}
{{- fail "backup.upload needs an image, and a command that uploads $BACKUP_FILE" }}
{{- end }}
{{- $increments := int .Values.backup.increments }}
{{- $resources := .Values.backup.resources | default dict }}
{{- $uploader := dict "name" "upload" "securityContext" .Values.securityContext }}
{{- range $field, $value := $upload }}{{ $_ := set $uploader $field $value }}{{ end }}
{{- $env := list }}
{{- range $name, $value := dict "BACKUP_FILE" "/tmp/backup.tar" "BACKUP_NAME_FILE" "/tmp/backup.name" "HOME" "/tmp" }}
{{- $env = append $env (dict "name" $name "value" $value) }}
{{- end }}
{{- $_ := set $uploader "env" (concat $env ($upload.env | default list)) }}
{{- $_ := set $uploader "volumeMounts" (list (dict "name" "tmp" "mountPath" "/tmp")) }}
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
          labels: {{- include "polyarch.podLabels" (list . "backup") | nindent 12 }}
        spec:
          {{- include "polyarch.pod" . | nindent 10 }}
          restartPolicy: Never
          # The upload starts only after a complete backup. Through a pipe, it would also store a truncated one.
          initContainers:
            - name: backup
              {{- include "polyarch.container" . | nindent 14 }}
              command: [sh, -c, {{ .Files.Get "files/backup.sh" | quote }}]
              env:
                - {name: POLYARCH_PROFILE, value: /etc/polyarch/client/client.toml}
                - {name: FIRST_SERVER_ID, value: "{{ int .Values.region.firstServerId }}"}
                - {name: LAST_SERVER_ID, value: "{{ add .Values.region.firstServerId .Values.replicas -1 }}"}
                - {name: ALLOW_PARTIAL, value: "{{ .Values.backup.allowPartial | default false }}"}
                - {name: INCREMENTS, value: "{{ $increments }}"}
                - {name: REVISION, value: "{{ .Release.Revision }}"}
              resources: {{ toJson $resources }}
              volumeMounts:
                - {name: certs, mountPath: /etc/polyarch/certs, readOnly: true}
                - {name: client, mountPath: /etc/polyarch/client, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          {{- if $increments }}
                - {name: position, mountPath: /position}
            {{- list $uploader | toYaml | nindent 12 }}
          # The position advances only after the upload, so that a failed upload leaves no gap in the chain.
          containers:
            - name: save-position
              {{- include "polyarch.container" . | nindent 14 }}
              command: [sh, -c, {{ .Files.Get "files/save-position.sh" | quote }}]
              env:
                - {name: REVISION, value: "{{ .Release.Revision }}"}
              resources: {{ toJson $resources }}
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                - {name: position, mountPath: /position}
          {{- else }}
          containers: {{- list $uploader | toYaml | nindent 12 }}
          {{- end }}
          volumes:
            {{- include "polyarch.adminVolumes" . | nindent 12 }}
            - name: tmp
              {{- .Values.backup.volume | default (dict "emptyDir" dict) | toYaml | nindent 14 }}
            {{- if $increments }}
            - name: position
              persistentVolumeClaim:
                claimName: {{ required "backup.increments needs backup.positionClaim" .Values.backup.positionClaim }}
            {{- end }}
{{- end }}
