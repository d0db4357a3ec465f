{{- $name := include "polyarch.name" . -}}
# The DNS names of the pods. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "polyarch.nodeLabels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "polyarch.nodeLabels" . | nindent 4 }}
  ports:
    - {name: quic, port: 7400, protocol: UDP}
    - {name: metrics, port: 7400, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "polyarch.labels" . | nindent 4 }}
  annotations: {{ include "polyarch.texts" .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  sessionAffinity: {{ .Values.service.sessionAffinity | default "ClientIP" }}
  selector: {{- include "polyarch.nodeLabels" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, protocol: TCP}
    - {name: https, port: 7480, protocol: TCP}
{{- with .Values.region.loadBalancers }}
{{- if .enabled }}
{{- $balancers := . }}
{{- $domain := required "region.loadBalancers needs region.domain" $.Values.region.domain }}
{{- range until (int $.Values.replicas) }}
{{- $pod := printf "%s-%d" $name . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  labels: {{- include "polyarch.labels" $ | nindent 4 }}
  {{- $dns := dict "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $pod $domain) }}
  annotations: {{ include "polyarch.texts" (merge $dns $balancers.annotations) }}
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: {{ toJson $balancers.sourceRanges }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: quic, port: 7400, protocol: UDP}
{{- end }}
{{- end }}
{{- end }}
