{{- if .Values.gateway.enabled }}
{{- $name := print .Release.Name "-gateway" }}
{{- $gateway := list . "gateway" }}
{{- $values := .Values.gateway }}
{{- $scheme := empty $values.tlsSecret | ternary "http" "https" }}
apiVersion: v1
kind: Service
metadata:
  {{- include "coracle.metadata" (append $gateway $name) | nindent 2 }}
  {{- with $values.serviceAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $values.serviceType }}
  selector:
    {{- include "coracle.labels" $gateway | nindent 4 }}
  ports:
    - {name: {{ $scheme }}, port: {{ eq $scheme "http" | ternary 80 443 }}, targetPort: gateway}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "coracle.metadata" (append $gateway $name) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "coracle.labels" $gateway | nindent 6 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "coracle.metadata" (append $gateway $name) | nindent 2 }}
spec:
  replicas: {{ int $values.replicas }}
  selector:
    matchLabels:
      {{- include "coracle.labels" $gateway | nindent 6 }}
  template:
    metadata:
      {{- include "coracle.podMetadata" $gateway | nindent 6 }}
    spec:
      {{- include "coracle.pod" $gateway | nindent 6 }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "coracle.labels" $gateway | nindent 14 }}
        {{- end }}
      containers:
        - {{- include "coracle.container" $gateway | nindent 10 }}
          command: [coracle, gateway]
          args:
            - $(HOSTS)
            - --key-file=/etc/coracle-keys/gateway.key
            - --listen={{ include "coracle.listen" . }}:8080
            {{- if $values.tokenSecret }}
            - --token-file=/etc/coracle-tokens/tokens
            {{- end }}
            {{- if $values.tlsSecret }}
            - --tls-certificate=/etc/coracle-tls/tls.crt
            - --tls-key=/etc/coracle-tls/tls.key
            {{- end }}
            {{- range $values.args }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "coracle.variable" (list . "HOSTS" "hosts") | nindent 12 }}
            {{- with $values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: gateway, containerPort: 8080}
          # There is no liveness probe: /health also fails while the cluster does not answer.
          readinessProbe:
            httpGet: {path: /health, port: gateway, scheme: {{ upper $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
          # The gateway goes on listening until the Service has stopped sending connections to it.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          volumeMounts:
            {{- include "coracle.mounts" . | nindent 12 }}
            {{- if $values.tokenSecret }}
            - {name: tokens, mountPath: /etc/coracle-tokens, readOnly: true}
            {{- end }}
            {{- if $values.tlsSecret }}
            - {name: tls, mountPath: /etc/coracle-tls, readOnly: true}
            {{- end }}
      volumes:
        {{- include "coracle.volumes" $gateway | nindent 8 }}
        {{- range $volume, $secret := dict "tokens" $values.tokenSecret "tls" $values.tlsSecret }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 256}
        {{- end }}
        {{- end }}
{{- end }}
