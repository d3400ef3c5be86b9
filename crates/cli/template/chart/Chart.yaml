apiVersion: v2
name: coracle
description: An encrypted cluster of a service on Coracle, with gateway, backup and monitoring.
type: application
version: 0.1.0
# The members take their ids from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
