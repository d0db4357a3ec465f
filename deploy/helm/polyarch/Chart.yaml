apiVersion: v2
name: polyarch
description: A multi-master key-value store with Redis and HTTP gateways
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.31.0-0"
