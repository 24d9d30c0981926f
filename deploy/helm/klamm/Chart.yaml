apiVersion: v2
name: klamm
description: A replicated log that speaks the Kafka protocol
type: application
version: 0.1.5
appVersion: 0.1.5
# Node ids come from the pod index label.
kubeVersion: ">=1.28.0-0"
