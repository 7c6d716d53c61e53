"""Celery keeps its speed when its worker has reconnected.

Each run starts a worker, measures its rate, stops the database's leader while jobs are running, and measures again.
The leader is stopped gracefully and killed in turn. Exits with 1 if any run has slowed down.
"""

import argparse
import contextlib
import itertools
import shutil
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import IO

from cluster import NODES, until
from deployment import Deployment

import database
from jobs import COMMANDS, LIMIT, Target, cluster_target, feed, numbers_in, redis_target
from processes import background, connect

# Jobs of a measurement. Only the second half counts, because a worker pauses before it reconnects.
JOBS = 300
# A run has slowed down if its rate falls to this share, and below so many jobs a second. One job a second in each of
# the worker's four processes is the known symptom.
SLOW_SHARE, SLOW_RATE = 0.25, 20


def rate(producer: IO[bytes], numbers: itertools.count[int], done: Path) -> float:
    """Jobs a second while the worker has enough to do."""
    before = len(numbers_in(done))
    # Some more, because a job that BRPOP has taken is gone if the reply never arrives.
    producer.write(b"".join(b"%d\n" % number for number in itertools.islice(numbers, JOBS + JOBS // 10)))
    producer.flush()
    until("half of the jobs have run", lambda: len(numbers_in(done)) >= before + JOBS // 2, LIMIT)
    began, half = time.monotonic(), len(numbers_in(done))
    until("the jobs have run", lambda: len(numbers_in(done)) >= before + JOBS, LIMIT)
    return max(len(numbers_in(done)) - half, JOBS // 2) / (time.monotonic() - began)


def run(target: Target, turn: int, directory: Path) -> tuple[float, float]:
    """The rates before and after the fault."""
    directory.mkdir()
    done, numbers, recovered = directory / "done", itertools.count(), Event()
    done.touch()
    with connect(target.variables) as client:
        client.flushdb()
    target.prepare(turn)
    worker, producer = COMMANDS["celery"]
    with (
        background(worker, target.variables, directory / "worker.log"),
        background(producer, target.variables, directory / "producer.log") as process,
        ThreadPoolExecutor(1) as pool,
    ):
        before = rate(process.stdin, numbers, done)
        meanwhile = itertools.takewhile(lambda _: not recovered.is_set(), numbers)
        fed = pool.submit(feed, process.stdin, meanwhile, recovered)
        try:
            target.interrupt(turn)
        finally:
            recovered.set()
        fed.result()
        return before, rate(process.stdin, numbers, done)


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--redis", action="store_true", help="use a real Redis, which closes its connections instead")
    asked = parser.parse_args()
    root, rates = Path(tempfile.mkdtemp(prefix="lockstep-reconnects-")), []
    print(f"logs are in {root}", flush=True)
    with contextlib.ExitStack() as stack:
        if asked.redis:
            targets = [redis_target(stack, root)]
        else:
            cluster = Deployment(root, {"SHARDS": "1"})
            stack.callback(cluster.stop)
            user = database.create(cluster, 0)
            phases = ("rolling_restart", "killed_connections")
            targets = [cluster_target(stack, cluster, user, phase, 0) for phase in phases]
        for number, target in zip(range(asked.runs), itertools.cycle(targets)):
            rates.append(run(target, number % NODES, root / f"run-{number}"))
            print(f"run {number}: {rates[-1][0]:.0f} jobs a second before, {rates[-1][1]:.0f} after", flush=True)
    slow = sum(after < min(SLOW_SHARE * before, SLOW_RATE) for before, after in rates)
    print(f"figure celery_runs_with_reconnects {len(rates)} count")
    print(f"figure celery_runs_slowed_down {slow} count goal = 0 {'short' if slow else 'met'}")
    if not slow:
        shutil.rmtree(root)
    return int(slow > 0)


if __name__ == "__main__":
    sys.exit(main())
