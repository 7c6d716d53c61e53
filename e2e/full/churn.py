"""Connections, sessions, names, queues, channels and scripts come and go at a fixed rate, to reveal leaks.

Invariant: no name is used twice. The rate is high enough to fill the nodes' bounded caches within ten minutes.
"""

import contextlib
import itertools
import os
import statistics
import time
from dataclasses import replace
from pathlib import Path

from cluster import NODES
from kind import RULES, Access
from limited import LimitedDeployment, resident_bytes
from lockstep.connection.wire import LOCKS, QUEUES, SESSIONS
from report import Report
from resp import ANY, PAGE, Batch, page_name, value
from rpc import Rpc, failures

SETTINGS = {"SHARDS": "2"}
"""Idle shards would take most of the CPU time."""

_ROUND_SECONDS = 1.0
_ROUNDS_PER_QUEUE = 5
_ROUNDS_PER_PROGRESS = 60


def churn(cluster: LimitedDeployment, mib: int, minutes: float, report: Report) -> None:
    """Compare each node's memory at the end with that in the middle. Each is the median of a tenth of the run."""
    access = Access(cluster, mib, report, cluster.user("large", *RULES).token, cluster.ca, cluster.tls)
    memory: list[list[int]] = []
    files: list[list[int]] = []
    rounds = max(10, round(60 * minutes / _ROUND_SECONDS))
    began, cpu = time.monotonic(), _cpu_seconds(cluster)
    for nth in range(rounds):
        time.sleep(max(0, began + nth * _ROUND_SECONDS - time.monotonic()))
        with contextlib.ExitStack() as opened:
            _round(replace(access, opened=opened), nth)
        memory.append([resident_bytes(pid) for pid in cluster.pids])
        files.append([len(os.listdir(f"/proc/{pid}/fd")) for pid in cluster.pids])
        if nth % _ROUNDS_PER_PROGRESS == 0:
            report.say(
                f"round {nth} of {rounds} (the nodes use {', '.join(f'{it / 2**20:.1f}' for it in memory[-1])} MiB)"
            )
    report.figure("cpu", (_cpu_seconds(cluster) - cpu) / (time.monotonic() - began), "cores", goal=0.2)
    report.figure("memory", max(memory[-1]) / 2**20, "MiB")
    report.figure("growth", max(100 * (end / middle - 1) for middle, end in _medians(memory)), "%", goal=2)
    report.figure("more_open_files", max(end - middle for middle, end in _medians(files)), "count")
    report.figure("kills", cluster.kills(), "count", goal=0, required=True)


def _round(access: Access, nth: int) -> None:
    node, page = nth % NODES, page_name(nth)
    subscriber, publisher = access.redis(node), access.redis((node + 1) % NODES)
    channels = [b"%s:%d" % (page, at) for at in range(10)]
    assert len(subscriber.ask("SUBSCRIBE", *channels)) == len(channels)
    assert len(subscriber.ask("PSUBSCRIBE", page + b":other:*")) == 1
    script = b"redis.call('SET', KEYS[1], 1, 'PX', 5000) return #'%s'" % value(0, 32_000)
    commands = [
        (("PUBLISH", channels[0], "m"), ANY),
        (("EVAL", script, 1, PAGE), 32_000),
        (("HSET", PAGE + b":hash", "field", 1), ANY),
        (("DEL", PAGE + b":hash"), 1),
    ]
    access.insist(publisher, Batch(commands), page)
    subscriber.skip_to([b"message", channels[0], b"m"])
    rpc = access.rpc(node)
    _use_session(rpc, nth)
    if nth % _ROUNDS_PER_QUEUE == 0:
        _use_queue(access, rpc, f"large-{nth}")


def _use_session(rpc: Rpc, nth: int) -> None:
    opened = rpc(SESSIONS.OpenSession, ttl_ms=30_000)
    session = {"session_id": opened.session_id, "session_secret": opened.session_secret}
    locks = [{"name": f"large/{nth}/{at}", "mode": "LOCK_MODE_EXCLUSIVE"} for at in range(64)]
    assert len(rpc(LOCKS.Acquire, **session, serial=1, operation={"locks": locks}).grants) == len(locks)
    # The others expire.
    if nth % 2:
        rpc(SESSIONS.CloseSession, **session, at_once=True)


def _use_queue(access: Access, rpc: Rpc, name: str) -> None:
    rpc(QUEUES.CreateQueue, name=name)
    messages = [{"data": b"m", "key": name, "id": name}, {"data": b"later", "delay_ms": 3_600_000}]
    access.wait("a publish", lambda: not failures(rpc(QUEUES.Publish, queue=name, messages=messages).results))
    (delivery,) = access.wait("a delivery", lambda: rpc(QUEUES.Receive, queue=name, wait_ms=1_000).deliveries)
    assert delivery.message.data == b"m"
    rpc(QUEUES.Settle, queue=name, settlements=[{"receipt": delivery.receipt, "ack": {}}])
    rpc(QUEUES.DeleteQueue, name=name)


def _medians(samples: list[list[int]]) -> list[tuple[float, float]]:
    middle, window = len(samples) // 2, len(samples) // 10
    return [
        (statistics.median(node[middle - window : middle]), statistics.median(node[-window:]))
        for node in zip(*samples, strict=True)
    ]


def _cpu_seconds(cluster: LimitedDeployment) -> float:
    """Of the nodes and this process."""
    pids = itertools.chain(cluster.pids, [os.getpid()])
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")
