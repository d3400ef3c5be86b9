{{- if .Values.rollout.enabled }}
{{- $name := print .Release.Name "-rollout" }}
{{- $resize := list . "resize" }}
{{- $sets := list .Release.Name }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $.Release.Name .) }}
{{- end }}
{{- if .Values.backup.enabled }}
{{- $sets = append $sets (print .Release.Name "-backup") }}
{{- $pods = append $pods (print .Release.Name "-backup-0") }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "coracle.metadata" (append $resize $name) | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "coracle.metadata" (append $resize $name) | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: {{ toJson $sets }}, verbs: [get]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "coracle.metadata" (append $resize $name) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
# Replaces the outdated pods that are not ready, at which Kubernetes would wait for ever. This is
# no hook of Helm: with --wait, a post-upgrade hook runs only once all pods are ready.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "coracle.metadata" (append $resize (print $name "-" .Release.Revision)) | nindent 2 }}
  annotations:
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  backoffLimit: 3
  # A pod that starts much later must not take a new failure for one before the update.
  activeDeadlineSeconds: 300
  template:
    metadata:
      {{- include "coracle.podMetadata" $resize | nindent 6 }}
    spec:
      {{- include "coracle.pod" $resize | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - {{- include "coracle.container" $resize | nindent 10 }}
          command: [coracle, rollout, --account=/etc/coracle-account]
          args: {{ prepend $sets (print "--namespace=" .Release.Namespace) | toJson }}
          volumeMounts:
            - {name: account, mountPath: /etc/coracle-account, readOnly: true}
      volumes:
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
