"""Each alert fires when it should, not when it nearly should, and has a runbook."""

import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from dashboards import SHIPPED

RULES = SHIPPED / "rules.yaml"
ALERTS = [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"] if "alert" in rule]
PROMTOOL = Path(os.environ["LOCKSTEP_PROMETHEUS"]).with_name("promtool")


def replicas(staying: int, leaving: int, minutes: int) -> dict[str, tuple[str, str]]:
    """Some replicas have been gone for so many minutes; in the good cluster they have only just left."""
    values = [("1x60", "1x60")] * staying + [(f"1x{59 - minutes} stale", "1x59 stale")] * leaving
    return {f'lockstep_raft_term instance="{at}"': pair for at, pair in enumerate(values)}


# An hour of each series, a value a minute in promtool's notation: in a cluster with the trouble, and in one without.
CASES = [
    ("ClusterDown", {"lockstep_disk_level": ("0x50 stale", "0x58 stale")}),
    ("NodeDown", {"up": ("1x50 0x9", "1x56 0x3"), 'lockstep_disk_level instance="2"': ("0x60", "0x60")}),
    ("NodeDown", {"up": ("0x60", "0x60"), 'lockstep_disk_level instance="2"': ("0x60", "_")}),
    ("NodeUnhealthy", {'lockstep_node_health_problem kind="disk_slow"': ("0x50 1x9", "0x57 1x2")}),
    (
        "ShardUnavailable",
        {"lockstep_raft_leads": ("0x60", "0x60"), 'lockstep_raft_leads instance="2"': ("0x60", "1x60")},
    ),
    ("ShardUnavailable", {"lockstep_raft_leads": ("1x60", "1x60"), **replicas(1, 2, minutes=3)}),
    ("ReplicasMissing", replicas(2, 1, minutes=50)),
    ("ReplicasMissing", replicas(4, 1, minutes=15)),
    ("ReplicaStopped", {"lockstep_replica_stopped": ("0x50 1x9", "0x57 1x2")}),
    ("DamageFound", {"lockstep_damage_found_total": ("0x50 2x9", "0x20 2x39")}),
    ("DamageFound", {"lockstep_damage_found_total": ("_x50 2x9", "_x50 0x9")}),
    ("ReplicaDiverged", {"lockstep_replica_diverged": ("0x50 1 0x8", "0x20 1 0x38")}),
    ("ElectionsFrequent", {"lockstep_raft_term": ("1+1x60", "1x44 2+1x5 7x9")}),
    (
        "SyncSlow",
        {
            "lockstep_storage_fsync_time_seconds": ("0+11x60", "0+9x60"),
            "lockstep_storage_fsyncs": ("0+100x60", "0+100x60"),
        },
    ),
    ("DiskFilling", {"lockstep_disk_free_bytes": ("250-1x60", "350-1x60")}),
    ("DiskLow", {"lockstep_disk_level": ("0x57 1 2 1", "0x59 1")}),
    (
        "DiskLow",
        {
            "lockstep_disk_level": ("1x60", "1x60"),
            'lockstep_disk_level instance="2"': ("0x60", "0x60"),
            'lockstep_disk_level instance="3"': ("_", "0x60"),
        },
    ),
    (
        "MemoryHigh",
        {"lockstep_memory_live_bytes": ("96x60", "94x60"), "lockstep_memory_soft_limit_bytes": ("100x60", "100x60")},
    ),
    (
        "MemoryHigh",
        {"lockstep_memory_live_bytes": ("96x60", "96x60"), "lockstep_memory_soft_limit_bytes": ("100x60", "0x60")},
    ),
    (
        "MemoryUserLarge",
        {
            'lockstep_memory_largest_user_bytes kind="queue",name="mails"': ("36x60", "34x60"),
            "lockstep_memory_limit_bytes": ("100x60", "100x60"),
        },
    ),
    (
        "TenantNearQuota",
        {
            'lockstep_tenant_memory_used_bytes tenant="shop"': ("96x60", "90x60"),
            'lockstep_tenant_memory_quota_bytes tenant="shop"': ("100x60", "100x60"),
        },
    ),
    ("SnapshotsFailing", {"lockstep_snapshot_builds_failed_total": ("0+1x60", "0x57 1x2")}),
    (
        "Overloaded",
        {
            'lockstep_refusals_total reason="OVERLOADED"': ("0+70x60", "0+50x60"),
            'lockstep_refusals_total reason="WAIT_TIMEOUT"': ("0x60", "0+999x60"),
        },
    ),
    ("CredentialsRefused", {"lockstep_files_refused": ("1x60", "0x58 1 1")}),
    ("CertificateOld", {"lockstep_certificate_expires_at_seconds": ("1200000x60", "1300000x60")}),
    ("CertificateExpiring", {"lockstep_certificate_expires_at_seconds": ("250000x60", "0x60")}),
    ("AuditIncomplete", {"lockstep_audit_dropped_total": ("0x55 3x4", "0x30 3x29")}),
    ("DeadlocksFrequent", {'lockstep_refusals_total reason="DEADLOCK"': ("0+7x60", "0+5x60")}),
    ("ClocksDisagree", {"lockstep_clock_skew_seconds": ("0x50 3x9", "1x60")}),
    (
        "JobOverdue",
        {"lockstep_job_due_age_seconds": ("0+60x60", "50x60"), "lockstep_job_period_seconds": ("60x60", "60x60")},
    ),
    # A daily job that nobody runs, and one whose run takes hours.
    (
        "JobOverdue",
        {
            "lockstep_job_due_age_seconds": ("3000+60x60", "3000+60x60"),
            "lockstep_job_period_seconds": ("86400x60", "86400x60"),
            "lockstep_job_running": ("0x60", "1x60"),
        },
    ),
    ("JobOverdue", {"lockstep_job_ahead_seconds": ("86400-60x60", "60 0x59")}),
    ("ScheduleOverdue", {"lockstep_schedule_due_age_seconds": ("0+60x60", "1x60")}),
    ("ScheduleOverdue", {"lockstep_schedule_skipped": ("0+1x60", "7x60")}),
    (
        "QueueStalled",
        {
            'lockstep_queue_messages state="ready"': ("5x60", "5x60"),
            "lockstep_queue_acknowledged_total": ("9x60", "9+1x60"),
        },
    ),
    ("QueueStalled", {'lockstep_queue_messages state="ready"': ("5x60", "0x60")}),
    # In the good cluster, shard 1 is without a leader as the window begins, and has two as it ends.
    (
        "MessagesDying",
        {
            'lockstep_queue_messages state="dead",shard="1"': ("3x55 4x4", "3x44 stale 3x14"),
            'lockstep_queue_messages state="dead",shard="1",instance="2"': ("_", "_x60 3"),
            'lockstep_queue_messages state="dead",shard="2"': ("0x60", "0x60"),
        },
    ),
    # In the good cluster, dead letters are redriven.
    (
        "MessagesDying",
        {
            'lockstep_queue_dropped_total reason="moved"': ("0x55 1x4", "0x55 1x4"),
            "lockstep_queue_failed_total": ("0x55 3x4", "3x60"),
        },
    ),
    (
        "QueueBehind",
        {
            "lockstep_queue_oldest_age_seconds": ("4000x60", "3000x60"),
            'lockstep_queue_messages state="ready"': ("5x60", "5x60"),
            "lockstep_queue_acknowledged_total": ("9+1x60", "9+1x60"),
        },
    ),
    ("CacheWritesLost", {"lockstep_cache_lost_writes": ("0x55 3x4", "0x30 3x29")}),
    (
        "CacheDirtyOld",
        {"lockstep_cache_dirty_bytes": ("9x60", "9x60"), "lockstep_cache_write_backs": ("5x60", "5+1x60")},
    ),
    ("RedisDown", {"lockstep_cache_redis_up": ("1x50 0x9", "1x57 0x2")}),
    ("BackupsFailing", {"lockstep_operator_schedules_failing": ("1x60", "0x40 1x19")}),
    # The good cluster is backed up once a week.
    (
        "BackupOld",
        {
            "lockstep_operator_backup_age_seconds": ("90000+60x60", "90000+60x60"),
            "lockstep_operator_backup_max_age_seconds": ("90000x60", "608400x60"),
        },
    ),
    ("NotFaultTolerant", {'lockstep_operator_majority_shards kind="machine"': ("5x60", "5x20 stale")}),
    ("OperatorDown", {"lockstep_operator_leads": ("1x50 stale", "1x60")}),
    (
        "OperatorDown",
        {"lockstep_operator_leads": ("0x60", "0x60"), 'lockstep_operator_leads instance="2"': ("0x60", "1x60")},
    ),
    (
        "ReconcilesFailing",
        {
            'lockstep_operator_reconciles_total outcome="apply"': ("0+1x60", "0x55 3x4"),
            'lockstep_operator_reconciles_total outcome="ok"': ("0x60", "0+9x60"),
        },
    ),
]


@pytest.mark.parametrize(("alert", "series"), CASES)
def test_it_alone_fires_and_only_in_the_bad_cluster(
    alert: str, series: dict[str, tuple[str, str]], tmp_path: Path
) -> None:
    given = []
    for name, pair in series.items():
        metric, _, labels = name.partition(" ")
        for job, values in zip(("bad", "good"), pair, strict=True):
            given.append({"series": f'{metric}{{job="{job}",{labels}}}', "values": values})
    expected = {
        "expr": 'count by (alertname, job) (ALERTS{alertstate="firing"})',
        "eval_time": "60m",
        "exp_samples": [{"labels": f'{{alertname="Lockstep{alert}",job="bad"}}', "value": 1}],
    }
    test = {"interval": "1m", "input_series": given, "promql_expr_test": [expected]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": [test]}))
    subprocess.run([PROMTOOL, "test", "rules", tmp_path / "test.yaml"], check=True)


def test_every_alert_has_a_case_and_a_runbook() -> None:
    names = [rule["alert"] for rule in ALERTS]
    assert {f"Lockstep{alert}" for alert, _ in CASES} == set(names)
    assert (
        re.findall(r"^### (.*)", (SHIPPED.parents[2] / "docs/operate/monitoring.md").read_text(), re.MULTILINE) == names
    )
    for rule in ALERTS:
        assert rule["annotations"]["runbook_url"].endswith(f"/docs/operate/monitoring.md#{rule['alert'].lower()}")


def test_prometheus_reads_the_rules_and_its_configuration_for_compose() -> None:
    subprocess.run([PROMTOOL, "check", "rules", "--lint-fatal", RULES], check=True)
    configuration = SHIPPED.parents[2] / "docker/observability/prometheus.yml"
    subprocess.run([PROMTOOL, "check", "config", "--syntax-only", configuration], check=True)
