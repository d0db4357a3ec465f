# The administrator's profile, for `kubectl exec` and for the backup job.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "polyarch.name" . }}-client
  labels: {{- include "polyarch.labels" . | nindent 4 }}
data:
  client.toml: |
    nodes = {{ include "polyarch.addresses" (list . (include "polyarch.localDomain" .)) }}
    ca = "/etc/polyarch/certs/ca.pem"
    cert = "/etc/polyarch/certs/client-admin.pem"
    key = "/etc/polyarch/certs/client-admin.key"
