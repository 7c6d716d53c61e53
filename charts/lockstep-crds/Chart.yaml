apiVersion: v2
name: lockstep-crds
description: The definitions of SyncCluster, SyncQueue and SyncCache, for the Lockstep operator
type: application
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.20.0-0"
home: https://github.com/lockstep-dev/lockstep
