apiVersion: v2
name: rarog
description: Complex event processing on timely dataflow, with a Raft control plane
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.27.0-0"
