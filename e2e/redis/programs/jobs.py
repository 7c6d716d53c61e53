"""Sidekiq and Celery each finish a number of jobs, a third of them through each kind of fault.

- rolling_restart: each node is stopped gracefully and started again.
- surviving_connections: the leader is killed, while all clients are connected to the other nodes.
- killed_connections: the leader is killed with its share of the connections.

Exits with 1 if the first two lose a job or a result. The third may: as with Redis, a job that BRPOP has taken is gone
if the reply never arrives.
"""

import argparse
import contextlib
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import IO

from balancer import Balancer
from cluster import NODES, until
from deployment import Deployment, User

import database
from processes import HERE, RUBY_WITH_SIDEKIQ_7, access, background

SIDEKIQ_JOBS = HERE / "sidekiq_jobs.rb"
SIDEKIQ = ["-e", "load Gem.activate_bin_path('sidekiq', 'sidekiq')", "--", "-c", "10", "-r", SIDEKIQ_JOBS]
# The worker and the producer.
COMMANDS = {
    "sidekiq": (["ruby", *SIDEKIQ], ["ruby", SIDEKIQ_JOBS]),
    "sidekiq-7": ([*RUBY_WITH_SIDEKIQ_7, *SIDEKIQ], [*RUBY_WITH_SIDEKIQ_7, SIDEKIQ_JOBS]),
    "celery": (
        [sys.executable, "-m", "celery", "--app=celery_jobs", "worker", "--concurrency=4"],
        [sys.executable, HERE / "celery_jobs.py"],
    ),
}
PHASES = ("rolling_restart", "surviving_connections", "killed_connections")
# Seconds without a finished job after which the rest counts as lost. Celery looks for abandoned jobs every 100 s.
STALL = {"sidekiq": 30, "sidekiq-7": 30, "celery": 150}
# Seconds for a program to start, to recover, or to fetch all results, on a loaded machine.
LIMIT = 300
# Seconds between two jobs during a fault, so that they last through it.
PACE = 0.01


def numbers_in(path: Path) -> list[int]:
    """The complete lines of a file that is being written."""
    return [int(line) for line in path.read_text().split("\n")[:-1]]


def make_leader(cluster: Deployment, at: int) -> None:
    """Have this node lead the database's shard."""

    def leads() -> bool:
        with contextlib.suppress(subprocess.CalledProcessError):
            status = json.loads(cluster.ctl("status", "--output=json"))
            shard, wanted = status["shards"][-1], f"node-{at + 1}"
            leader = next((node["name"] for node in status["nodes"] if node["node_id"] == shard["leader"]), None)
            if leader not in {wanted, None}:
                cluster.ctl("leader", "transfer", leader, f"--shard={shard['shard']}", f"--to={wanted}")
            return leader == wanted
        return False

    until(f"node-{at + 1} leads", leads)


def feed(producer: IO[bytes], numbers: range, recovered: Event) -> None:
    """Give the producer its jobs."""
    for number in numbers:
        producer.write(b"%d\n" % number)
        producer.flush()
        recovered.wait(PACE)


def run_fault(cluster: Deployment, phase: str, turn: int, producer: IO[bytes], numbers: range) -> None:
    """Stop and restart the leader while these jobs are running."""
    at, recovered = 0 if phase == "surviving_connections" else turn, Event()
    done = cluster.directory / phase / "done"
    make_leader(cluster, at)
    with ThreadPoolExecutor(1) as pool:
        fed = pool.submit(feed, producer, numbers, recovered)
        until("the jobs run", lambda: max(numbers_in(done), default=-1) >= numbers[len(numbers) // 10], LIMIT)
        make_leader(cluster, at)
        (cluster.terminate if phase == "rolling_restart" else cluster.kill)(at)
        print(f"{phase}: node-{at + 1} is down after {len(numbers_in(done))} of {numbers.stop} jobs", flush=True)
        cluster.restart(at)
        recovered.set()
        fed.result()


def wait_while_growing(count: Callable[[], int], goal: int, stall: float) -> None:
    """Wait until a count reaches its goal or stalls."""
    best, since = 0, time.monotonic()
    while best < goal and time.monotonic() - since < stall:
        time.sleep(0.2)
        if (now := count()) > best:
            best, since = now, time.monotonic()


def run_phase(cluster: Deployment, user: User, kind: str, phase: str, jobs: int) -> bool:
    """Print the figures of a phase, and return whether they meet their goals."""
    directory = cluster.directory / phase
    directory.mkdir()
    done, address = directory / "done", cluster.redis_address
    done.touch()
    with contextlib.ExitStack() as stack:
        if phase == "surviving_connections":
            address = stack.enter_context(
                contextlib.closing(Balancer(cluster.redis_addresses[1:], lambda _: True))
            ).address
        # A database for each phase, so that no job of an earlier one can stand in for a lost one.
        variables = access(cluster, user, f"{address}/{PHASES.index(phase)}")
        stack.enter_context(background(COMMANDS[kind][0], variables, directory / "worker.log"))
        producer = stack.enter_context(background(COMMANDS[kind][1], variables, directory / "producer.log"))
        for turn in range(NODES):
            run_fault(cluster, phase, turn, producer.stdin, range(jobs * turn // NODES, jobs * (turn + 1) // NODES))
        wait_while_growing(lambda: len(set(numbers_in(done))), jobs, STALL[kind])
        finished = numbers_in(done)
        producer.stdin.close()
        assert producer.wait(LIMIT) == 0, "the producer has failed"
    name, has_goal = f"{kind.replace('-', '_')}_{phase}", phase != "killed_connections"
    losses = {"lost": set(range(jobs)) - set(finished)}
    if kind == "celery":
        losses["results_lost"] = set(finished) - set(numbers_in(directory / "results"))
    print(f"figure {name}_jobs {jobs} count")
    print(f"figure {name}_run_again {len(finished) - len(set(finished))} count")
    for figure, lost in losses.items():
        goal = f" goal = 0 {'short' if lost else 'met'}" if has_goal else ""
        print(f"figure {name}_{figure} {len(lost)} count{goal}", flush=True)
    return not (has_goal and any(losses.values()))


def run(kind: str, phases: list[str], jobs: int) -> bool:
    """Run one program on a cluster of its own."""
    directory = Path(tempfile.mkdtemp(prefix="lockstep-jobs-"))
    print(f"{kind}: logs are in {directory}", flush=True)
    cluster = Deployment(directory, {"SHARDS": "1"})
    try:
        user = database.create(cluster, *range(len(PHASES)))
        met = [run_phase(cluster, user, kind, phase, (jobs + at) // len(phases)) for at, phase in enumerate(phases)]
    finally:
        cluster.stop()
    if all(met):
        shutil.rmtree(directory)
    return all(met)


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="*", default=list(COMMANDS), help=", ".join(COMMANDS))
    parser.add_argument("--jobs", type=int, default=10_000, help="for each program, at least 100")
    parser.add_argument("--phase", choices=PHASES, help="only this kind of fault")
    asked = parser.parse_args()
    if asked.jobs < 100 or set(asked.programs) - COMMANDS.keys():
        parser.error("too few jobs, or no such program: see --help")
    met = [run(kind, [asked.phase] if asked.phase else list(PHASES), asked.jobs) for kind in asked.programs]
    return 0 if all(met) else 1


if __name__ == "__main__":
    sys.exit(main())
