apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "polyarch.name" . }}
  labels: {{- include "polyarch.nodeLabels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "polyarch.name" . }}-nodes
  # The first node creates the cluster only after all others have responded. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "polyarch.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "polyarch.nodeLabels" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "polyarch.pod" . | nindent 6 }}
      priorityClassName: {{ quote .Values.priorityClassName }}
      terminationGracePeriodSeconds: 60
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "polyarch.nodeLabels" $ | nindent 20 }}
        {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "polyarch.nodeLabels" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: polyarch
          {{- include "polyarch.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
          {{- else }}
          args: [start]
          # The port is closed while the node opens its data, which can take long.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          {{- end }}
          env:
            {{- $settings := include "polyarch.settings" . | fromYaml }}
            {{- range $name, $value := .Values.settings }}{{ $_ := set $settings $name $value }}{{ end }}
            {{- range $name, $value := $settings }}
            - name: {{ $name }}
              value: {{ include "polyarch.settingText" $value | quote }}
            {{- end }}
          ports:
            - {name: quic, containerPort: 7400, protocol: UDP}
            - {name: metrics, containerPort: 7400, protocol: TCP}
            - {name: redis, containerPort: 6379, protocol: TCP}
            - {name: https, containerPort: 7480, protocol: TCP}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/polyarch}
            - {name: certs, mountPath: /etc/polyarch/certs, readOnly: true}
            - {name: client, mountPath: /etc/polyarch/client, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: certs
          secret:
            secretName: {{ include "polyarch.secret" . }}
            defaultMode: 288 # 0440
        - name: client
          configMap:
            name: {{ include "polyarch.name" . }}-client
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
