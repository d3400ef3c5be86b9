{{- if .Values.networkPolicy.enabled }}
{{- $name := .Release.Name }}
{{- $values := .Values.networkPolicy }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "coracle.metadata" (list . $name) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "coracle.labels" (list .) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Members and clients also use ports that the system chooses.
    - ports: [{protocol: UDP}]
      from:
        - podSelector:
            matchLabels:
              {{- include "coracle.labels" (list .) | nindent 14 }}
        - podSelector:
            matchLabels: { {{- $name }}-client: "true"}
        {{- with $values.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with $values.monitors }}
    - ports: [{protocol: TCP, port: 9880}, {protocol: TCP, port: 8080}]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if .Values.gateway.enabled }}
    - ports: [{protocol: TCP, port: 8080}]
      {{- with $values.callers }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
