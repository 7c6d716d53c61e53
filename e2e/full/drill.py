"""Fills three nodes with each kind of state in turn, while another user goes on working.

Each time the cluster is full, the drill works on all of the state, restarts a node, takes a backup, and empties it.
Exits with 1 if a node was killed or exceeded its limit, if the other user got an error or lost its session, or if
writes did not resume.
"""

import argparse
import contextlib
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from cluster import until
from fillers import KINDS, Keys, Messages
from limited import LimitedDeployment
from neighbour import Neighbour

SAMPLE_INTERVAL = 0.05


def figure(name: str, value: float, unit: str, goal: float | None = None) -> bool:
    """Print a figure, and return whether it is at most its goal."""
    is_met = goal is None or value <= goal
    verdict = "" if goal is None else f" goal <= {goal:g} {'met' if is_met else 'short'}"
    print(f"figure full_{name} {round(value, 2)} {unit}{verdict}", flush=True)
    return is_met


@contextlib.contextmanager
def sampling(cluster: LimitedDeployment) -> Iterator[list[int]]:
    """Yield a list that fills with the memory of the largest node."""
    samples, stopped = [0], threading.Event()

    def sample() -> None:
        while not stopped.wait(SAMPLE_INTERVAL):
            samples.append(cluster.resident_bytes())

    threading.Thread(target=sample, daemon=True).start()
    try:
        yield samples
    finally:
        stopped.set()


def go_through(kind: str, filler: Keys | Messages, cluster: LimitedDeployment, neighbour: Neighbour) -> None:
    """Fill the cluster, use it while it is full, and empty it."""
    before = cluster.resident_bytes()
    filler.fill()
    figure(f"{kind}_stored", filler.count, "count")
    figure(f"{kind}_bytes_each", (cluster.resident_bytes() - before) / filler.count, "bytes")
    until(f"the status names the {filler.largest_user}", lambda: filler.largest_user in cluster.ctl("status"))
    filler.work()

    neighbour.is_timed, began = False, time.monotonic()
    cluster.terminate(0)
    cluster.restart(0)
    figure(f"{kind}_restart", time.monotonic() - began, "s")
    neighbour.is_timed = True

    backup = cluster.directory / "backup"
    cluster.ctl("backup", "save", str(backup))
    backup.unlink()

    filler.empty()
    began = time.monotonic()
    until("writes resume", filler.accepts)
    figure(f"{kind}_room_after", time.monotonic() - began, "s", goal=5)
    filler.clear()


def run(cluster: LimitedDeployment, kinds: list[str], mib: int) -> bool:
    """Go through these kinds, and return whether nobody else was harmed."""
    user = cluster.user("large", "cache use redis-0", "queue use large")
    with sampling(cluster) as samples, contextlib.closing(Neighbour(cluster)) as neighbour:
        for kind in kinds:
            go_through(kind, KINDS[kind](cluster, user), cluster, neighbour)
    for error in neighbour.errors[:10]:
        print(f"violation: the other user could not {error}")
    figure("neighbour_longest_wait", neighbour.longest_wait, "s", goal=0.5)
    return all(
        [
            figure("peak_memory", max(samples) / 2**20, "MiB", goal=mib),
            figure("kills", len(cluster.dead_nodes()), "count", goal=0),
            figure("neighbour_errors", len(neighbour.errors), "count", goal=0),
            figure("neighbour_lost_sessions", int(neighbour.has_lost_session), "count", goal=0),
        ]
    )


def main() -> None:
    """Run the drill. Its directory is kept after a failure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=512, help="the memory limit of each node")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=list(KINDS))
    asked = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="lockstep-full-"))
    with contextlib.ExitStack() as stack:
        cluster = LimitedDeployment(directory, asked.mib)
        stack.callback(cluster.stop)
        limit = "control groups" if cluster.groups else "memory_mib, for want of control groups"
        print(f"{asked.mib} MiB by {limit}; logs in {directory}", flush=True)
        is_passed = run(cluster, asked.kinds, asked.mib)
    if not is_passed:
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
