{{/*
The templates whose argument is a list take the root and the component: member, resize, gateway
or backup. The values of a component are below its name.
*/}}

{{/* Selectors and claim templates cannot be changed, so these labels have no version. */}}
{{- define "coracle.labels" -}}
app.kubernetes.io/name: coracle
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- with rest . }}
app.kubernetes.io/component: {{ first . }}
{{- end }}
{{- end }}

{{/* Takes the root, the component and the name. */}}
{{- define "coracle.metadata" -}}
name: {{ last . | quote }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "coracle.labels" (initial .) | nindent 2 }}
{{- end }}

{{- define "coracle.hosts" -}}
{{- $name := .Release.Name }}
{{- range $id := until (int .Values.replicas) }}
{{- if $id }},{{ end }}
{{- $name }}-{{ $id }}.{{ $name }}-members.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}
{{- end }}

{{/* Numbers from a file of values are floats, which a node refuses. */}}
{{- define "coracle.toml" -}}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{ toJson $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "coracle.configuration" -}}
directory = "/data/node"
{{- include "coracle.toml" .Values.member.configuration }}

[properties]
{{- include "coracle.toml" .Values.member.properties }}
{{- end }}

{{/* Takes the root, the name of a variable, and its entry in the ConfigMap. */}}
{{- define "coracle.variable" -}}
- name: {{ index . 1 }}
  valueFrom:
    configMapKeyRef: {name: {{ (first .).Release.Name | quote }}, key: {{ last . }}}
{{- end }}

{{- define "coracle.podMetadata" -}}
{{- $part := get (first .).Values (last .) -}}
labels:
  {{- merge (include "coracle.labels" . | fromYaml) ($part.podLabels | default dict) | toYaml | nindent 2 }}
{{- $annotations := deepCopy ($part.podAnnotations | default dict) }}
{{- if eq (last .) "member" }}
{{- $_ := include "coracle.configuration" (first .) | sha256sum | set $annotations "checksum/configuration" }}
{{- end }}
{{- with $annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "coracle.pod" -}}
{{- $values := (first .).Values -}}
automountServiceAccountToken: false
{{- /* The variables of a Service whose name begins with coracle or aeron would be read as options. */}}
enableServiceLinks: false
securityContext:
  {{- toYaml $values.podSecurityContext | nindent 2 }}
{{- with $values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- $fields := pick (get $values (last .)) "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- range $field, $value := $fields }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "coracle.container" -}}
{{- $values := (first .).Values }}
{{- $part := get $values (last .) }}
{{- $memory := add $part.memoryMiB $part.sharedMemoryMiB -}}
name: {{ last . }}
image: {{ $values.image | quote }}
imagePullPolicy: {{ $values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  requests: {cpu: {{ $part.cpu | quote }}, memory: {{ $memory }}Mi}
  limits: {memory: {{ $memory }}Mi}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A mount with a subPath would never show a renewed key. */}}
{{- define "coracle.mounts" -}}
- {name: keys, mountPath: /etc/coracle-keys, readOnly: true}
- {name: shared-memory, mountPath: /dev/shm}
{{- end }}

{{/* Each pod gets only the keys of its role. */}}
{{- define "coracle.volumes" -}}
{{- $name := (first .).Release.Name }}
{{- $component := last . -}}
- name: shared-memory
  emptyDir: {medium: Memory, sizeLimit: {{ int (get (first .).Values $component).sharedMemoryMiB }}Mi}
- name: keys
  secret:
    defaultMode: 256 # 0400, which fsGroup turns into 0440
    {{- if eq $component "member" }}
    secretName: {{ $name }}-member-keys
    {{- else }}
    {{- $file := eq $component "resize" | ternary "operator" $component }}
    secretName: {{ $name }}-keys
    items: [{key: {{ $file }}.key, path: {{ $file }}.key}]
    {{- end }}
{{- end }}

{{- define "coracle.claim" -}}
{{- $part := get (first .).Values (last .) -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: data
  spec:
    accessModes: [ReadWriteOnce]
    {{- with $part.storageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: {storage: {{ $part.storage | quote }}}
{{- end }}

{{/* /health fails only where a restart can help, and passes during a replay. */}}
{{- define "coracle.probes" -}}
ports:
  - {name: monitor, containerPort: 9880}
startupProbe:
  httpGet: {path: /health, port: monitor}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 300
livenessProbe:
  httpGet: {path: /health, port: monitor}
  timeoutSeconds: 5
readinessProbe:
  httpGet: {path: /ready, port: monitor}
  periodSeconds: 2
  timeoutSeconds: 2
{{- end }}

{{- define "coracle.listen" -}}
{{ .Values.ipv6 | ternary "[::]" "0.0.0.0" }}
{{- end }}
