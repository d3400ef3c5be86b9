{{- $name := .Release.Name }}
{{- $resize := list . "resize" }}
{{- $count := int .Values.replicas }}
# Removes members before their pods stop. The ConfigMap is still that of the running release, so
# the job needs no `lookup`. Argo CD also runs it before the first installation, when neither the
# ConfigMap nor the Secret exists.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "coracle.metadata" (append $resize (print $name "-shrink")) | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    argocd.argoproj.io/hook: PreSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  backoffLimit: 1
  # A pod that starts after Helm has given up must not remove members.
  activeDeadlineSeconds: {{ add 50 (mul 2 .Values.resize.shrinkSeconds) }}
  template:
    metadata:
      {{- include "coracle.podMetadata" $resize | nindent 6 }}
    spec:
      {{- include "coracle.pod" $resize | nindent 6 }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - {{- include "coracle.container" $resize | nindent 10 }}
          command:
            - sh
            - -c
            - >-
              [ "${RUNNING:-0}" -le {{ $count }} ] ||
              exec coracle member resize "$HOSTS" {{ $count }}
              --wait {{ int .Values.resize.shrinkSeconds }} --key-file /etc/coracle-keys/operator.key
          env:
            - name: RUNNING
              valueFrom:
                configMapKeyRef: {name: {{ quote $name }}, key: replicas, optional: true}
            - name: HOSTS
              valueFrom:
                configMapKeyRef: {name: {{ quote $name }}, key: hosts, optional: true}
          volumeMounts:
            {{- include "coracle.mounts" . | nindent 12 }}
      volumes:
        {{- $volumes := include "coracle.volumes" $resize | fromYamlArray }}
        {{- $_ := set (last $volumes).secret "optional" true }}
        {{- toYaml $volumes | nindent 8 }}
---
# Adds members while their pods start. This is no hook of Helm: with --wait, a post-upgrade hook
# runs only once the new pods are ready, and they are ready only after they were added.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "coracle.metadata" (append $resize (print $name "-grow-" .Release.Revision)) | nindent 2 }}
  annotations:
    # Under Argo CD the revision is always 1.
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  backoffLimit: 6
  template:
    metadata:
      {{- include "coracle.podMetadata" $resize | nindent 6 }}
    spec:
      {{- include "coracle.pod" $resize | nindent 6 }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - {{- include "coracle.container" $resize | nindent 10 }}
          command: [coracle, member, resize]
          args:
            - {{ include "coracle.hosts" . }}
            - {{ quote $count }}
            - --wait={{ int .Values.resize.growSeconds }}
            - --key-file=/etc/coracle-keys/operator.key
          volumeMounts:
            {{- include "coracle.mounts" . | nindent 12 }}
      volumes:
        {{- include "coracle.volumes" $resize | nindent 8 }}
