{{- /* With one replica, a budget could only block the drain of its machine. */}}
{{- if gt (int .Values.replicas) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "polyarch.name" . }}
  labels: {{- include "polyarch.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "polyarch.nodeLabels" . | nindent 6 }}
{{- end }}
