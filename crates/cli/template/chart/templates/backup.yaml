{{- if .Values.backup.enabled }}
{{- $name := print .Release.Name "-backup" }}
{{- $backup := list . "backup" }}
{{- $values := .Values.backup }}
apiVersion: v1
kind: Service
metadata:
  {{- include "coracle.metadata" (append $backup $name) | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "coracle.labels" $backup | nindent 4 }}
  ports:
    - {name: monitor, port: 9880}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "coracle.metadata" (append $backup $name) | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: 1
  # With OrderedReady, Kubernetes would never replace a pod that is not ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "coracle.labels" $backup | nindent 6 }}
  template:
    metadata:
      {{- include "coracle.podMetadata" $backup | nindent 6 }}
    spec:
      {{- include "coracle.pod" $backup | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "coracle.labels" (list . "member") | nindent 20 }}
      containers:
        - {{- include "coracle.container" $backup | nindent 10 }}
          command: [coracle, backup]
          args:
            - --members=$(MEMBERS)
            - --host=$(POD_IP)
            - --directory=/data/copy
            - --key-file=/etc/coracle-keys/backup.key
            - --monitor={{ include "coracle.listen" . }}:9880
            {{- with $values.keep }}
            - {{ print "--property=coracle.cluster.backup.keep=" . | quote }}
            {{- end }}
            {{- if not (kindIs "invalid" $values.keepSnapshots) }}
            - --keep-snapshots={{ int $values.keepSnapshots }}
            {{- end }}
            {{- with .Values.member.configuration.cluster_id }}
            - --property=aeron.cluster.id={{ int . }}
            {{- end }}
            {{- with $values.s3 }}
            {{- range $flag, $value := dict "to" .to "s3-endpoint" .endpoint "s3-region" .region "keep" .keep }}
            {{- if $value }}
            - {{ printf "--%s=%s" $flag $value | quote }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- range $values.args }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            {{- include "coracle.variable" (list . "MEMBERS" "consensus-endpoints") | nindent 12 }}
            {{- with $values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $values.s3.credentialsSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          {{- include "coracle.probes" . | nindent 10 }}
          volumeMounts:
            {{- include "coracle.mounts" . | nindent 12 }}
            - {name: data, mountPath: /data}
      volumes:
        {{- include "coracle.volumes" $backup | nindent 8 }}
  volumeClaimTemplates:
    {{- include "coracle.claim" $backup | nindent 4 }}
{{- end }}
