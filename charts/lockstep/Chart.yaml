apiVersion: v2
name: lockstep
description: The Lockstep operator, which reconciles SyncClusters
type: application
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.20.0-0"
home: https://github.com/lockstep-dev/lockstep
