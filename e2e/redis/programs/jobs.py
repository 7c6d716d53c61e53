"""Sidekiq, Celery, BullMQ and a consumer group each finish a number of jobs, a third through each kind of fault.

- rolling_restart: each node is stopped gracefully and started again.
- surviving_connections: the leader is killed, while all clients are connected to the other nodes.
- killed_connections: the leader is killed with its share of the connections.

Exits with 1 if the first two lose a job or a result. In the third, Sidekiq and Celery may: as with Redis, a job that
BRPOP has taken is gone if the reply never arrives. BullMQ and the consumer group may not, and in every phase their
events must all arrive, in order.
"""

import argparse
import contextlib
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from typing import IO

from balancer import Balancer
from cluster import NODES, until
from deployment import Deployment, User

import database
from processes import HERE, RUBY_WITH_SIDEKIQ_7, access, background, connect, start_redis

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
    "bullmq": tuple(["node", HERE / "bullmq_jobs.mjs", role] for role in ("worker", "producer")),
    "consumer-group": tuple([sys.executable, HERE / "group_jobs.py", role] for role in ("worker", "producer")),
}
PHASES = ("rolling_restart", "surviving_connections", "killed_connections")
# The only phase on a real Redis.
ON_REDIS = "redis_closed_connections"
# These keep a job until it is acknowledged, and report its events.
ACKNOWLEDGING = {"bullmq", "consumer-group"}
# Seconds without a finished job after which the rest counts as lost. Celery looks for abandoned jobs every 100 s.
STALL = {"sidekiq": 30, "sidekiq-7": 30, "celery": 150, "bullmq": 60, "consumer-group": 60}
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


@dataclass
class Target:
    """A server: what its clients need, and for each turn, what comes before its fault, and the fault."""

    variables: dict[str, str]
    prepare: Callable[[int], None]
    interrupt: Callable[[int], None]


def cluster_target(stack: contextlib.ExitStack, cluster: Deployment, user: User, phase: str, number: int) -> Target:
    """The database with this number, whose leader is stopped and restarted."""
    address, is_spared = cluster.redis_address, phase == "surviving_connections"
    if is_spared:
        address = stack.enter_context(contextlib.closing(Balancer(cluster.redis_addresses[1:], lambda _: True))).address

    def interrupt(turn: int) -> None:
        at = 0 if is_spared else turn
        make_leader(cluster, at)
        (cluster.terminate if phase == "rolling_restart" else cluster.kill)(at)
        print(f"{phase}: node-{at + 1} is down", flush=True)
        cluster.restart(at)

    variables = access(cluster, user, f"{address}/{number}")
    return Target(variables, lambda turn: make_leader(cluster, 0 if is_spared else turn), interrupt)


def redis_target(stack: contextlib.ExitStack, directory: Path) -> Target:
    """A real Redis, which closes all its connections."""
    variables = start_redis(stack, directory)

    def interrupt(_: int) -> None:
        with connect(variables) as client:
            closed = sum(client.client_kill_filter(_type=kind) for kind in ("normal", "pubsub"))
        print(f"Redis has closed {closed} connections", flush=True)

    return Target(variables, lambda _: None, interrupt)


def feed(producer: IO[bytes], numbers: Iterable[int], recovered: Event) -> None:
    """Give the producer its jobs."""
    for number in numbers:
        producer.write(b"%d\n" % number)
        producer.flush()
        recovered.wait(PACE)


def run_fault(target: Target, turn: int, done: Path, producer: IO[bytes], numbers: range) -> None:
    """Interrupt the server while these jobs are running."""
    recovered = Event()
    target.prepare(turn)
    with ThreadPoolExecutor(1) as pool:
        fed = pool.submit(feed, producer, numbers, recovered)
        until("the jobs run", lambda: max(numbers_in(done), default=-1) >= numbers[len(numbers) // 10], LIMIT)
        print(f"{len(numbers_in(done))} of {numbers.stop} jobs have run before the fault", flush=True)
        target.interrupt(turn)
        recovered.set()
        fed.result()


def wait_while_growing(count: Callable[[], int], goal: int, stall: float) -> None:
    """Wait until a count reaches its goal or stalls."""
    best, since = 0, time.monotonic()
    while best < goal and time.monotonic() - since < stall:
        time.sleep(0.2)
        if (now := count()) > best:
            best, since = now, time.monotonic()


def run_phase(target: Target, directory: Path, kind: str, jobs: int) -> bool:
    """Print the figures of the phase that the directory is named after, and return whether they meet their goals."""
    directory.mkdir()
    done, phase = directory / "done", directory.name
    done.touch()
    with (
        background(COMMANDS[kind][0], target.variables, directory / "worker.log"),
        background(COMMANDS[kind][1], target.variables, directory / "producer.log") as producer,
    ):
        for turn in range(NODES):
            run_fault(target, turn, done, producer.stdin, range(jobs * turn // NODES, jobs * (turn + 1) // NODES))
        wait_while_growing(lambda: len(set(numbers_in(done))), jobs, STALL[kind])
        finished = numbers_in(done)
        producer.stdin.close()
        assert producer.wait(LIMIT) == 0, "the producer has failed"
    name = f"{kind.replace('-', '_')}_{phase}"
    has_goal = kind in ACKNOWLEDGING or phase not in {"killed_connections", ON_REDIS}
    losses = {"lost": set(range(jobs)) - set(finished)}
    if kind == "celery" or kind in ACKNOWLEDGING:
        figure = "results_lost" if kind == "celery" else "events_lost_or_out_of_order"
        losses[figure] = set(finished) - set(numbers_in(directory / "results"))
    print(f"figure {name}_jobs {jobs} count")
    print(f"figure {name}_run_again {len(finished) - len(set(finished))} count")
    for figure, lost in losses.items():
        goal = f" goal = 0 {'short' if lost else 'met'}" if has_goal else ""
        print(f"figure {name}_{figure} {len(lost)} count{goal}", flush=True)
    return not (has_goal and any(losses.values()))


def run(kind: str, phases: list[str], jobs: int) -> bool:
    """Run one program on a server of its own."""
    directory, met = Path(tempfile.mkdtemp(prefix="lockstep-jobs-")), []
    print(f"{kind}: logs are in {directory}", flush=True)
    with contextlib.ExitStack() as stack:
        if phases == [ON_REDIS]:
            targets = [redis_target(stack, directory)]
        else:
            cluster = Deployment(directory, {"SHARDS": "1"})
            stack.callback(cluster.stop)
            user = database.create(cluster, *range(len(PHASES)))
            # A database for each phase, so that no job of an earlier one can stand in for a lost one.
            targets = [cluster_target(stack, cluster, user, phase, PHASES.index(phase)) for phase in phases]
        for at, (phase, target) in enumerate(zip(phases, targets, strict=True)):
            met.append(run_phase(target, directory / phase, kind, (jobs + at) // len(phases)))
    if all(met):
        shutil.rmtree(directory)
    return all(met)


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="*", default=list(COMMANDS), help=", ".join(COMMANDS))
    parser.add_argument("--jobs", type=int, default=10_000, help="for each program, at least 100")
    parser.add_argument("--phase", choices=PHASES, help="only this kind of fault")
    parser.add_argument("--redis", action="store_true", help="use a real Redis, which closes its connections instead")
    asked = parser.parse_args()
    if asked.jobs < 100 or set(asked.programs) - COMMANDS.keys():
        parser.error("too few jobs, or no such program: see --help")
    only = ON_REDIS if asked.redis else asked.phase
    met = [run(kind, [only] if only else list(PHASES), asked.jobs) for kind in asked.programs]
    return 0 if all(met) else 1


if __name__ == "__main__":
    sys.exit(main())
