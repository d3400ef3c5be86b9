{{- if not .Values.keys.existing }}
{{- range $secret, $pattern := dict "member-keys" "^member-[0-9]+[.]key$" "keys" "^(operator|gateway|backup)[.]key$" }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "coracle.metadata" (list $ (print $.Release.Name "-" $secret)) | nindent 2 }}
data:
  {{- range $file, $text := $.Values.keys.files }}
  {{- if regexMatch $pattern $file }}
  {{ $file }}: {{ b64enc $text }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}
