{{- if .Values.monitoring.enabled }}
{{- $name := .Release.Name }}
{{- $values := .Values.monitoring }}
{{- range $component := list "member" "backup" "gateway" }}
{{- if or (eq $component "member") (get $.Values $component).enabled }}
{{- $endpoint := dict "port" "monitor" "interval" $values.interval }}
{{- $job := "coracle" }}
{{- if eq $component "gateway" }}
{{- $job = "coracle-gateway" }}
{{- $scheme := empty $.Values.gateway.tlsSecret | ternary "http" "https" }}
{{- $endpoint = mergeOverwrite $endpoint (dict "port" "gateway" "scheme" $scheme) (deepCopy $values.gatewayEndpoint) }}
{{- end }}
{{- /* The alerts and the dashboard expect these jobs. A pod's name outlasts its address. */}}
{{- $relabelings := list
  (dict "action" "replace" "targetLabel" "job" "replacement" $job)
  (dict "action" "replace" "targetLabel" "release" "replacement" $name)
  (dict "action" "replace" "targetLabel" "instance" "sourceLabels" (list "__meta_kubernetes_pod_name")) }}
{{- $_ := concat $relabelings ($endpoint.relabelings | default list) | set $endpoint "relabelings" }}
{{- $metadata := include "coracle.metadata" (list $ $component (print $name "-" $component)) | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- mergeOverwrite $metadata (dict "labels" $values.labels) | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "coracle.labels" (list $ $component) | nindent 6 }}
  podMetricsEndpoints:
    {{- list $endpoint | toYaml | nindent 4 }}
{{- end }}
{{- end }}

{{- if $values.alerts }}
{{- /* Each rule sees only the series of this release, so that clusters do not hide each other. */}}
{{- $scope := printf "${1}{namespace=%q,release=%q}" .Release.Namespace $name }}
{{- $rules := list }}
{{- range (.Files.Get "alerts.yml" | fromYaml).groups }}
{{- range .rules }}
{{- if not (has .alert $values.disabledAlerts) }}
{{- $_ := regexReplaceAll "\\b(up|coracle_\\w+)\\b" .expr $scope | replace "}{" "," | set . "expr" }}
{{- $_ := merge .labels (dict "namespace" $.Release.Namespace "release" $name) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- end }}
{{- $metadata := include "coracle.metadata" (list . $name) | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- mergeOverwrite $metadata (dict "labels" $values.labels) | toYaml | nindent 2 }}
spec:
  groups:
    - name: coracle
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}
{{- end }}
