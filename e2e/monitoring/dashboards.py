"""What the dashboards show. Run it to write them into the chart.

Invariant: what several replicas report of one shard is counted once.
"""

import json
from pathlib import Path

from grafana import Json, dashboard, graph, heading, stat

SHIPPED = Path(__file__).parents[2] / "charts/lockstep/monitoring"


def _by(label: str, title: str, unit: str, query: str, how: str = "sum") -> Json:
    return graph(title, unit, {"{{" + label + "}}": f"{how} by ({label}) ({query})"})


def _by_node(title: str, unit: str, query: str, how: str = "sum") -> Json:
    return _by("instance", title, unit, query, how)


def _top_queues(title: str, unit: str, query: str, how: str = "sum") -> Json:
    return graph(title, unit, {"{{queue}}": f"topk(10, {how} by (queue) (max by (queue, shard) ({query})))"})


def _at_leaders(metric: str) -> str:
    return f"sum(max by (shard) ({metric} and lockstep_raft_leads == 1))"


def _quantile(share: float, histogram: str, by: str = "le") -> str:
    return f"histogram_quantile({share}, sum by ({by}) (rate({histogram}_bucket[])))"


def _quantiles(title: str, unit: str, histogram: str) -> Json:
    return graph(title, unit, {"p50": _quantile(0.5, histogram), "p99": _quantile(0.99, histogram)})


_ALERTS = stat("Alerts firing", 'count(ALERTS{alertstate="firing"}) or vector(0)', is_trouble=True)
_ALERTS_BY_NAME = _by("alertname", "Alerts", "short", 'ALERTS{alertstate="firing"}')
_HITS = "sum by (instance) (rate(lockstep_cache_hits[]))"
_MISSES = "sum by (instance) (rate(lockstep_cache_misses[]))"

CLUSTER = dashboard(
    "cluster",
    "lockstep_disk_level",
    [
        _ALERTS,
        stat("Nodes up", "sum(up)"),
        stat("Shards without a leader", "sum(1 - max by (shard) (lockstep_raft_leads))", is_trouble=True),
        stat("Fewest replicas of a shard", "min(count by (shard) (lockstep_raft_term))"),
    ],
    [_ALERTS_BY_NAME, _by("reason", "Refusals", "reqps", "rate(lockstep_refusals_total[])")],
    heading("Calls (a stream counts once)"),
    [
        _by("method", "Calls", "reqps", "rate(lockstep_grpc_calls_total[])"),
        graph(
            "Latency, p99", "s", {"{{method}}": _quantile(0.99, "lockstep_grpc_call_duration_seconds", "le, method")}
        ),
        _by_node("Client connections", "short", 'lockstep_connections{listener="clients"}'),
    ],
    heading("Raft"),
    [
        _by_node("Shards led", "short", "lockstep_raft_leads"),
        _by("shard", "Elections", "short", "changes(lockstep_raft_term[])", "max"),
        _by_node("Entries not yet applied", "short", "lockstep_raft_lag_entries"),
    ],
    [
        _by_node("Commands", "ops", "rate(lockstep_batch_commands_sum[])"),
        _quantiles("Commands in a batch", "short", "lockstep_batch_commands"),
        _by_node("Snapshots received", "Bps", "rate(lockstep_snapshot_bytes_received_total[])"),
    ],
    heading("Disk and memory"),
    [
        _by_node("Mean fsync", "s", "rate(lockstep_storage_fsync_time_seconds[]) / rate(lockstep_storage_fsyncs[])"),
        _by_node("Log written", "Bps", "rate(lockstep_storage_log_written_bytes[])"),
        _by_node("Free disk space", "bytes", "lockstep_disk_free_bytes"),
        _by_node("Memory used", "bytes", "lockstep_memory_used_bytes"),
    ],
    heading("Health"),
    [
        _by_node("Problems", "short", "lockstep_node_health_problem"),
        _by_node("Oldest unfinished write", "s", "lockstep_storage_oldest_write_seconds"),
        _by_node("Damage found", "short", "increase(lockstep_damage_found_total[])"),
        _by_node("Scrubbed", "Bps", "rate(lockstep_scrubbed_bytes_total[])"),
    ],
)

SERVICES = dashboard(
    "services",
    "lockstep_disk_level",
    [
        _ALERTS,
        stat("Waiting for locks", _at_leaders("lockstep_lock_waiters")),
        stat("Messages ready", 'sum(max by (queue, shard) (lockstep_queue_messages{state="ready"}))'),
        stat("Messages dead", 'sum(max by (queue, shard) (lockstep_queue_messages{state="dead"}))', is_trouble=True),
    ],
    heading("Locks"),
    [
        graph("Sessions", "short", {"sessions": _at_leaders("lockstep_sessions")}),
        graph("Locks", "short", {who: _at_leaders(f"lockstep_lock_{who}") for who in ("holders", "waiters")}),
        _by("reason", "Failed waits", "ops", 'rate(lockstep_refusals_total{reason=~"DEADLOCK|WAIT_TIMEOUT"}[])'),
    ],
    heading("Queues (the top ten)"),
    [
        _top_queues("Ready", "short", 'lockstep_queue_messages{state="ready"}'),
        _top_queues("Oldest message", "s", "lockstep_queue_oldest_age_seconds", "max"),
        _top_queues("Size", "bytes", "lockstep_queue_size_bytes"),
    ],
    [
        _top_queues("Published", "ops", "rate(lockstep_queue_published_total[])"),
        _top_queues("Acknowledged", "ops", "rate(lockstep_queue_acknowledged_total[])"),
        _top_queues("Failed deliveries", "ops", "rate(lockstep_queue_failed_total[])"),
    ],
    heading("Cache"),
    [
        graph("Hit ratio", "percentunit", {"{{instance}}": f"{_HITS} / ({_HITS} + {_MISSES})"}),
        graph(
            "Activity",
            "ops",
            {
                what: f"sum(rate(lockstep_cache_{what}[]))"
                for what in ("hits", "misses", "writes", "recalls", "evictions")
            },
        ),
        _by("state", "Lines", "short", "lockstep_cache_lines"),
        _by_node("Memory", "bytes", "lockstep_cache_size_bytes"),
    ],
)

OPERATOR = dashboard(
    "operator",
    "lockstep_operator_leads",
    [_ALERTS, stat("Operators up", "sum(up)"), stat("Holding the lease", "sum(lockstep_operator_leads)")],
    [
        _ALERTS_BY_NAME,
        _by("outcome", "Reconciles", "ops", "rate(lockstep_operator_reconciles_total[])"),
        _quantiles("Time of a reconcile", "s", "lockstep_operator_reconcile_duration_seconds"),
    ],
    # Totals: these are rare, and a rate would miss the first of each reason.
    [
        _by("reason", "Actions since the operator started", "short", "lockstep_operator_actions_total"),
        _by("reason", "Clusters degraded since the operator started", "short", "lockstep_operator_refusals_total"),
    ],
)

FILES = {f"{board['uid']}.json": json.dumps(board, indent=2) + "\n" for board in (CLUSTER, SERVICES, OPERATOR)}

if __name__ == "__main__":
    for name, text in FILES.items():
        (SHIPPED / "dashboards" / name).write_text(text)
