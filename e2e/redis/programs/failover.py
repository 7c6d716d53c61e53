"""Kills the leader under a program's workloads, and checks that no acknowledged write is lost.

The program prints `workload NAME` for each workload, and then `acknowledged NAME NUMBER` or `failed NAME NUMBER ERROR`
for each write. When its input ends, it reads everything back, prints `stored NAME NUMBER` for each, and exits.
"""

import re
import subprocess
from collections import Counter
from pathlib import Path

from cluster import NODES, until
from deployment import Deployment

from jobs import make_leader

# How many writes each workload must get acknowledged before a kill, and again while the node is down.
WRITES = 10
# Seconds for that, on a loaded machine.
LIMIT = 180


def writes(output: str, outcome: str) -> list[tuple[str, str]]:
    """The workloads and numbers that have this outcome."""
    return re.findall(rf"^{outcome} (\S+) (\d+)\s", output, re.MULTILINE)


def wait_for_writes(program: subprocess.Popen[bytes], log: Path) -> None:
    """Wait until every workload has gone on."""
    counts: Counter[str] = Counter()
    with log.open(errors="replace") as output:
        names = re.findall(r"^workload (\S+)$", output.read(), re.MULTILINE)

        def have_gone_on() -> bool:
            assert program.poll() is None, "the program has exited"
            counts.update(name for name, _ in writes(output.read(), "acknowledged"))
            return all(counts[name] >= WRITES for name in names)

        until("every workload goes on", have_gone_on, LIMIT)


def check(program: subprocess.Popen[bytes], log: Path, cluster: Deployment | None) -> None:
    """Kill each node once as the leader, so that every connection breaks too. Without a cluster, nothing is killed."""
    until("the workloads start", lambda: program.poll() is not None or b"\nacknowledged " in log.read_bytes(), LIMIT)
    wait_for_writes(program, log)
    if cluster:
        for at in range(NODES):
            make_leader(cluster, at)
            wait_for_writes(program, log)
            cluster.kill(at)
            try:
                wait_for_writes(program, log)
            finally:
                cluster.restart(at)
    program.stdin.close()
    assert program.wait(LIMIT) == 0, "the program has failed"
    output = log.read_text(errors="replace")
    acknowledged, failed = writes(output, "acknowledged"), writes(output, "failed")
    lost = set(acknowledged) - set(writes(output, "stored"))
    print(f"{len(acknowledged)} writes were acknowledged, and {len(failed)} failed")
    assert not lost, f"{len(lost)} acknowledged writes are lost, such as {min(lost)}"
