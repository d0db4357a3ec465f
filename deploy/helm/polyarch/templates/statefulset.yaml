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
      labels: {{- include "polyarch.podLabels" (list . "node") | nindent 8 }}
      {{- $container := dict "kubectl.kubernetes.io/default-container" "polyarch" }}
      annotations: {{ include "polyarch.texts" (merge $container .Values.podAnnotations) }}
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
      # All pods have one template, and so the same volumes. Only this sidecar mounts the keys of all of them.
      initContainers:
        - name: keys
          {{- include "polyarch.container" . | nindent 10 }}
          restartPolicy: Always
          command: [sh, -c, {{ .Files.Get "files/copy-keys.sh" | quote }}]
          startupProbe:
            exec:
              command: [test, -e, /etc/polyarch/certs/.complete]
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 120
          # Equal requests and limits keep the pod in the QoS class that `resources` selects.
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {cpu: 50m, memory: 32Mi}
          volumeMounts:
            - {name: issued, mountPath: /etc/polyarch/issued, readOnly: true}
            - {name: own-certs, mountPath: /etc/polyarch/certs}
      containers:
        - name: polyarch
          {{- include "polyarch.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
          {{- else }}
          command: [sh, -c, {{ .Files.Get "files/start-node.sh" | quote }}]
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
            httpGet: {path: "/readyz{{ if .Values.readyNeedsQuorum }}?quorum{{ end }}", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          {{- end }}
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            {{- range $name, $value := include "polyarch.settings" . | fromYaml }}
            - name: {{ $name }}
              value: {{ quote $value }}
            {{- end }}
          ports:
            - {name: quic, containerPort: 7400, protocol: UDP}
            - {name: metrics, containerPort: 7400, protocol: TCP}
            - {name: redis, containerPort: 6379, protocol: TCP}
            - {name: https, containerPort: 7480, protocol: TCP}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/polyarch}
            - {name: own-certs, mountPath: /etc/polyarch/certs, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: issued
          projected:
            defaultMode: 288 # 0440
            sources: {{- include "polyarch.issuedFiles" . | nindent 14 }}
        - name: own-certs
          emptyDir: {medium: Memory}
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
