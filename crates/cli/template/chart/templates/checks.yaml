{{- /* Refuses values with which pods would not start. values.schema.json has the simple rules. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" .Release.Name) }}
{{- fail (printf "release %s: expected a letter, then at most 39 letters, digits and -" .Release.Name) }}
{{- end }}
{{- if not .Values.image }}
{{- fail "image is empty: give the name of your image, as in --set image=registry.example.com/ledger:1" }}
{{- end }}

{{- range list "directory" "member_id" "hosts" "members" "base_port" "key_file" "gateway" "properties" }}
{{- if hasKey $.Values.member.configuration . }}
{{- fail (printf "member.configuration.%s: the chart has its own values for this key" .) }}
{{- end }}
{{- end }}

{{- if and .Values.keys.existing .Values.keys.files }}
{{- fail "keys.existing is true, and keys.files is given too: choose one" }}
{{- else if not .Values.keys.existing }}
{{- $names := list "operator" }}
{{- range until (int .Values.replicas) }}
{{- $names = append $names (printf "member-%d" .) }}
{{- end }}
{{- range list "gateway" "backup" }}
{{- if (get $.Values .).enabled }}
{{- $names = append $names . }}
{{- end }}
{{- end }}
{{- range $names }}
{{- if not (get $.Values.keys.files (print . ".key")) }}
{{- $advice := printf "run `coracle keys helm --members %d`" (int $.Values.replicas) }}
{{- fail (printf "keys.files lacks %s.key: %s, and give --values keys/helm.yaml" . $advice) }}
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.gateway }}
{{- $admits := regexMatch "--(anonymous|jwt-issuer|tls-client-ca|token-file)" (join " " .args) }}
{{- if and .enabled (not .tokenSecret) (not $admits) }}
{{- fail "the gateway would admit no caller: set gateway.tokenSecret, or --jwt-issuer or --anonymous in gateway.args" }}
{{- end }}
{{- if and .enabled $.Values.monitoring.enabled (not (has "--anonymous" .args)) (not $.Values.monitoring.gatewayEndpoint) }}
{{- fail "the gateway's metrics need a token: set monitoring.gatewayEndpoint.authorization" }}
{{- end }}
{{- end }}

{{- with .Values.backup }}
{{- if and .s3.to (not .enabled) }}
{{- fail "backup.s3.to is set, but no backup would run: set backup.enabled" }}
{{- end }}
{{- if and (not .s3.to) (or .s3.endpoint .s3.region .s3.keep .s3.credentialsSecret) }}
{{- fail "backup.s3 has values, but nothing would be uploaded: set backup.s3.to" }}
{{- end }}
{{- end }}
