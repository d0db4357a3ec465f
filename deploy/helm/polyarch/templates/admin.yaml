{{- $client := include "polyarch.adminClient" . -}}
# The administrator's profile, for the pod below and for the backup job.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "polyarch.name" . }}-client
  labels: {{- include "polyarch.labels" . | nindent 4 }}
data:
  client.toml: |
    nodes = {{ include "polyarch.addresses" (list . (include "polyarch.localDomain" .)) }}
    ca = "/etc/polyarch/certs/ca.pem"
    cert = "/etc/polyarch/certs/client-{{ $client }}.pem"
    key = "/etc/polyarch/certs/client-{{ $client }}.key"
{{- if include "polyarch.hasAdminPod" . }}
---
# The place for `kubectl exec`, because no node has the administrator's key.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "polyarch.name" . }}-admin
  labels: {{- include "polyarch.labels" . | nindent 4 }}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "polyarch.labels" . | nindent 6 }}
      app.kubernetes.io/component: admin
  template:
    metadata:
      labels: {{- include "polyarch.podLabels" (list . "admin") | nindent 8 }}
    spec:
      {{- include "polyarch.pod" . | nindent 6 }}
      containers:
        - name: admin
          {{- include "polyarch.container" . | nindent 10 }}
          command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
          env:
            - {name: POLYARCH_PROFILE, value: /etc/polyarch/client/client.toml}
          resources: {{ (.Values.admin).resources | default dict | toJson }}
          volumeMounts:
            - {name: certs, mountPath: /etc/polyarch/certs, readOnly: true}
            - {name: client, mountPath: /etc/polyarch/client, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        {{- include "polyarch.adminVolumes" . | nindent 8 }}
        - name: tmp
          emptyDir: {}
{{- end }}
