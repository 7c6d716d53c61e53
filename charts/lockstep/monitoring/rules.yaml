# Prometheus rules, shipped by the chart and by docker compose. A cluster is the targets of one `job`.
# Each alert has a runbook in docs/operate/monitoring.md, and a case in e2e/monitoring/tests/test_rules.py.
groups:
  - name: lockstep-cluster
    rules:
      - record: shard:lockstep_replicas:count
        expr: count by (namespace, job, shard) (lockstep_raft_term)

      - record: shard:lockstep_raft_term:max
        expr: max by (namespace, job, shard) (lockstep_raft_term)

      - alert: LockstepClusterDown
        expr: |-
          group by (namespace, job) (last_over_time(lockstep_disk_level[1d]))
          unless group by (namespace, job) (lockstep_disk_level)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepclusterdown

      - alert: LockstepNodeDown
        expr: up == 0 and on (job) lockstep_disk_level
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.job }} does not answer."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepnodedown

      - alert: LockstepNodeUnhealthy
        expr: lockstep_node_health_problem == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.job }} is unhealthy: {{ $labels.kind }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepnodeunhealthy

      - alert: LockstepShardUnavailable
        expr: |-
          max by (namespace, job, shard) (lockstep_raft_leads) == 0
          or (shard:lockstep_replicas:count
            <= quantile_over_time(0.5, shard:lockstep_replicas:count[1d]) / 2)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.job }} has no leader or no majority."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepshardunavailable

      - alert: LockstepReplicasMissing
        expr: |-
          shard:lockstep_replicas:count == 2
          or (shard:lockstep_replicas:count
            < quantile_over_time(0.5, shard:lockstep_replicas:count[1d]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.job }} has only {{ $value }} replicas."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepreplicasmissing

      - alert: LockstepReplicaStopped
        expr: lockstep_replica_stopped == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica of shard {{ $labels.shard }} on {{ $labels.instance }} has stopped."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepreplicastopped

      - alert: LockstepDamageFound
        expr: |-
          # A node that finds damage as it starts has counted it before its first scrape.
          increase(lockstep_damage_found_total[30m]) > 0
          or (lockstep_damage_found_total > 0 unless lockstep_damage_found_total offset 30m)
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} of {{ $labels.job }} has found damaged data."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepdamagefound

      - alert: LockstepReplicaDiverged
        expr: max_over_time(lockstep_replica_diverged[30m]) == 1
        labels: {severity: warning}
        annotations:
          summary: "The state of shard {{ $labels.shard }} on {{ $labels.instance }} has differed from the other replicas'."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepreplicadiverged

      - alert: LockstepElectionsFrequent
        expr: changes(shard:lockstep_raft_term:max[15m]) >= 4
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.job }} keeps electing leaders."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepelectionsfrequent

      - alert: LockstepSyncSlow
        expr: rate(lockstep_storage_fsync_time_seconds[5m]) / rate(lockstep_storage_fsyncs[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A synced write on {{ $labels.instance }} takes {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepsyncslow

      - alert: LockstepDiskFilling
        expr: predict_linear(lockstep_disk_free_bytes[1h], 4 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepdiskfilling

      - alert: LockstepDiskLow
        expr: |-
          # One of three or more steps aside, which LockstepNodeUnhealthy reports.
          lockstep_disk_level > 0 and on (namespace, job) (
            count by (namespace, job) (lockstep_disk_level > 0) > 1
            or count by (namespace, job) (lockstep_disk_level) < 3)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, and too few other nodes have room."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepdisklow

      # A namespace that evicts stops growing at 94 %.
      - alert: LockstepMemoryHigh
        expr: lockstep_memory_live_bytes / (lockstep_memory_soft_limit_bytes > 0) > 0.95
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The data of node {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its soft limit of memory."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepmemoryhigh

      - alert: LockstepMemoryUserLarge
        expr: lockstep_memory_largest_user_bytes / ignoring (kind, name) group_left () (lockstep_memory_limit_bytes > 0) > 0.35
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} takes {{ $value | humanizePercentage }} of the memory of {{ $labels.instance }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepmemoryuserlarge

      # A namespace that evicts keeps its tenant between 80 and 90 %.
      - alert: LockstepTenantNearQuota
        expr: max by (namespace, job, tenant) (lockstep_tenant_memory_used_bytes / lockstep_tenant_memory_quota_bytes) > 0.95
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its memory quota."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#locksteptenantnearquota

      - alert: LockstepSnapshotsFailing
        expr: rate(lockstep_snapshot_builds_failed_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot write snapshots."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepsnapshotsfailing

      - alert: LockstepOverloaded
        expr: sum by (namespace, job, reason) (rate(lockstep_refusals_total{reason=~"OVERLOADED|MEMORY_LOW"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} refuses requests with {{ $labels.reason }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepoverloaded

      - alert: LockstepCredentialsRefused
        expr: lockstep_files_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot use its new {{ $labels.what }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepcredentialsrefused

      - alert: LockstepCertificateOld
        expr: (lockstep_certificate_expires_at_seconds > 0) - time() >= 3 * 86400 < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} of {{ $labels.job }} has less than 14 days left."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepcertificateold

      - alert: LockstepCertificateExpiring
        expr: (lockstep_certificate_expires_at_seconds > 0) - time() < 3 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} of {{ $labels.job }} has less than 3 days left."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepcertificateexpiring

      - alert: LockstepAuditIncomplete
        expr: increase(lockstep_audit_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} loses lines of its audit log."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepauditincomplete

  - name: lockstep-services
    rules:
      - record: queue:lockstep_queue_messages:sum
        expr: |-
          # A change of leader must neither hide a shard nor count it twice.
          sum by (namespace, job, queue, state) (
            max by (namespace, job, queue, state, shard) (last_over_time(lockstep_queue_messages[3m])))

      - alert: LockstepDeadlocksFrequent
        expr: sum by (namespace, job) (rate(lockstep_refusals_total{reason="DEADLOCK"}[5m])) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.job }} keep deadlocking."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepdeadlocksfrequent

      - alert: LockstepClocksDisagree
        expr: max by (namespace, job) (lockstep_clock_skew_seconds) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The wall clocks of the nodes of {{ $labels.job }} are over two seconds apart."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepclocksdisagree

      - alert: LockstepJobOverdue
        expr: |-
          max by (namespace, job, name) (
            lockstep_job_due_age_seconds > lockstep_job_period_seconds
            or (lockstep_job_due_age_seconds > 3600 and min_over_time(lockstep_job_running[15m]) == 0)
            or lockstep_job_ahead_seconds > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Periodic job {{ $labels.name }} of {{ $labels.job }} does not run on schedule."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepjoboverdue

      - alert: LockstepScheduleOverdue
        expr: |-
          max by (namespace, job, name) (
            lockstep_schedule_due_age_seconds > 60 or delta(lockstep_schedule_skipped[10m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Schedule {{ $labels.name }} of {{ $labels.job }} does not publish on time."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepscheduleoverdue

      - alert: LockstepQueueStalled
        expr: |-
          queue:lockstep_queue_messages:sum{state="ready"} > 0
          unless on (job, queue) rate(lockstep_queue_acknowledged_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} of {{ $labels.job }} has messages, and none is acknowledged."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepqueuestalled

      - alert: LockstepQueueBehind
        expr: |-
          max by (namespace, job, queue) (lockstep_queue_oldest_age_seconds) > 3600
          and on (job, queue) queue:lockstep_queue_messages:sum{state="ready"} > 0
          and on (job, queue) rate(lockstep_queue_acknowledged_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The consumers of queue {{ $labels.queue }} of {{ $labels.job }} are over an hour behind."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepqueuebehind

      - alert: LockstepMessagesDying
        # Messages also move in a redrive, but without failing.
        expr: |-
          sum by (namespace, job, queue) (delta(queue:lockstep_queue_messages:sum{state="dead"}[15m])) > 0
          or (
            sum by (namespace, job, queue) (increase(lockstep_queue_dropped_total{reason="moved"}[15m])) > 0
            and sum by (namespace, job, queue) (increase(lockstep_queue_failed_total[20m])) > 0)
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} of {{ $labels.job }} gives up messages."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepmessagesdying

      - alert: LockstepCacheWritesLost
        expr: sum by (namespace, job) (increase(lockstep_cache_lost_writes[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The cache of {{ $labels.job }} has dropped acknowledged writes."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepcachewriteslost

      - alert: LockstepCacheDirtyOld
        expr: lockstep_cache_dirty_bytes > 0 and increase(lockstep_cache_write_backs[3m]) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not commit its cache's writes."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepcachedirtyold

      - alert: LockstepRedisDown
        expr: min by (namespace, job, exported_namespace) (lockstep_cache_redis_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} cannot use the Redis behind {{ or $labels.exported_namespace $labels.namespace }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepredisdown

  - name: lockstep-operator
    rules:
      - alert: LockstepOperatorDown
        expr: |-
          group by (namespace, job) (last_over_time(lockstep_operator_leads[1d]))
          unless on (namespace, job) lockstep_operator_leads == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No operator of {{ $labels.job }} is acting."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepoperatordown

      - alert: LockstepReconcilesFailing
        expr: sum by (namespace, job, outcome) (rate(lockstep_operator_reconciles_total{outcome!="ok"}[10m])) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "Reconciles of {{ $labels.job }} keep failing: {{ $labels.outcome }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepreconcilesfailing

      - alert: LockstepBackupsFailing
        expr: lockstep_operator_schedules_failing > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled backups fail, so the newest good one is getting old."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepbackupsfailing

      - alert: LockstepBackupOld
        expr: |-
          max by (namespace, job, synccluster) (
            lockstep_operator_backup_age_seconds > lockstep_operator_backup_max_age_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.synccluster }} has had no backup for {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepbackupold

      - alert: LockstepNotFaultTolerant
        expr: max by (namespace, job, synccluster, kind, domain) (lockstep_operator_majority_shards) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Losing {{ $labels.kind }} {{ $labels.domain }} would stop {{ $value }} shards of {{ $labels.synccluster }}."
          runbook_url: https://github.com/lockstep-dev/lockstep/blob/main/docs/operate/monitoring.md#lockstepnotfaulttolerant
