{{- $name := .Release.Name }}
{{- $member := list . "member" }}
{{- $hosts := include "coracle.hosts" . }}
{{- $endpoints := list }}
{{- range $id, $host := splitList "," $hosts }}
{{- $endpoints = append $endpoints (printf "%s:%d" $host (add 9003 (mul 100 $id))) }}
{{- end }}
# All that depends on `replicas` is here and in no pod template, so a resize restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "coracle.metadata" (list . $name) | nindent 2 }}
data:
  replicas: {{ int .Values.replicas | quote }}
  hosts: {{ quote $hosts }}
  consensus-endpoints: {{ join "," $endpoints | quote }}
  member.toml: |
    {{- include "coracle.configuration" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "coracle.metadata" (append $member (print $name "-members")) | nindent 2 }}
spec:
  clusterIP: None
  # Members become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector:
    {{- include "coracle.labels" $member | nindent 4 }}
  ports:
    - {name: monitor, port: 9880}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "coracle.metadata" (append $member $name) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "coracle.labels" $member | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "coracle.metadata" (append $member $name) | nindent 2 }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ int .Values.replicas }}
  # No member becomes ready alone, so all must start together.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "coracle.labels" $member | nindent 6 }}
  template:
    metadata:
      {{- include "coracle.podMetadata" $member | nindent 6 }}
    spec:
      {{- include "coracle.pod" $member | nindent 6 }}
      {{- if .Values.member.onePerNode }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "coracle.labels" $member | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.member.zoneSpread }}
          labelSelector:
            matchLabels:
              {{- include "coracle.labels" $member | nindent 14 }}
      containers:
        - {{- include "coracle.container" $member | nindent 10 }}
          {{- with .Values.member.command }}
          command: {{ toJson . }}
          {{- end }}
          args:
            - --config=/etc/coracle/member.toml
            - --member-id=$(MEMBER_ID)
            - --hosts=$(HOSTS)
            - --key-file=/etc/coracle-keys/member-$(MEMBER_ID).key
            - --monitor={{ include "coracle.listen" . }}:9880
          env:
            - name: MEMBER_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            {{- include "coracle.variable" (list . "HOSTS" "hosts") | nindent 12 }}
            {{- with .Values.member.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- include "coracle.probes" . | nindent 10 }}
          volumeMounts:
            {{- include "coracle.mounts" . | nindent 12 }}
            - {name: configuration, mountPath: /etc/coracle, readOnly: true}
            - {name: data, mountPath: /data}
      volumes:
        {{- include "coracle.volumes" $member | nindent 8 }}
        - name: configuration
          configMap: {name: {{ quote $name }}}
  volumeClaimTemplates:
    {{- include "coracle.claim" $member | nindent 4 }}
