"""Three replicas (Python, asyncio, Go) run one job while they and the nodes are killed.

They use one address, TLS, and only the right to the job's lock. Exits with 1 if a period is missed, is run out of
order, or is begun again after its completion was confirmed.
"""

import argparse
import contextlib
import itertools
import os
import random
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from cluster import NODES, until
from deployment import Deployment

HERE = Path(__file__).resolve().parent
# Seconds without progress after which the job counts as stuck: many session TTLs.
STALL = 120
# Periods that are completed between two faults.
BETWEEN_FAULTS = 6


class Event(NamedTuple):
    """A line that a replica has printed."""

    kind: str
    period: int
    token: int
    replica: str


class Replicas:
    """The three processes, and what they have printed."""

    def __init__(self, cluster: Deployment, period_ms: int) -> None:
        """Compile the one in Go."""
        self._directory, self._period_ms = cluster.directory, period_ms
        address = {"LOCKSTEP_HTTP_ENDPOINTS": cluster.http_address, "LOCKSTEP_ONLY_ENDPOINTS": "1"}
        self._environment = os.environ | cluster.user("cron", "lock use drill/job").environment | address
        program = cluster.directory / "replica"
        subprocess.run(["go", "build", "-o", program, HERE / "replica.go"], cwd=HERE / "../../clients/go", check=True)
        self.commands = {kind: [sys.executable, HERE / "replica.py", kind] for kind in ("blocking", "asyncio")}
        self.commands["go"] = [program]
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def restart(self, name: str) -> None:
        """Kill one if it runs, and start it."""
        self._kill(name)
        command = [*self.commands[name], str(self._period_ms)]
        with (self._directory / "events").open("ab") as events, (self._directory / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(command, env=self._environment, stdout=events, stderr=log)

    def close(self) -> None:
        """Kill all."""
        for name in self.commands:
            self._kill(name)

    def events(self) -> list[Event]:
        """Return all so far, in order. Fails if a replica has ended by itself."""
        for name, process in self._processes.items():
            if process.poll() is not None:
                sys.exit(f"the replica {name} has exited with {process.returncode}")
        lines = map(str.split, (self._directory / "events").read_text().split("\n")[:-1])
        return [Event(kind, int(start) // self._period_ms, int(token), name) for kind, start, token, name in lines]

    def await_events(self, kind: str, count: int) -> Event:
        """Wait for so many more of a kind, and return the last."""
        seen = len(self.events())
        return until(kind, lambda: [it for it in self.events()[seen:] if it.kind == kind][count - 1 :], STALL)[-1]

    def _kill(self, name: str) -> None:
        if process := self._processes.pop(name, None):
            process.kill()
            process.wait()


def break_things(cluster: Deployment, replicas: Replicas, periods: int, chance: random.Random) -> Counter[str]:
    """Cause one fault after another, in a run or at its completion, until so many periods have passed."""
    kills: Counter[str] = Counter()
    first = replicas.await_events("committed", 1).period
    faults = itertools.cycle(["node", "replica", "node", "both", "all nodes", "replica", "node", "all replicas"])
    while replicas.await_events("committed", BETWEEN_FAULTS).period < first + periods:
        fault, node = next(faults), chance.randrange(NODES)
        running = replicas.await_events(chance.choice(["began", "worked"]), 1)
        print(f"period {running.period - first}: killing {fault} after {running.replica} {running.kind}", flush=True)
        nodes = {"node": [node], "both": [node], "all nodes": range(NODES)}.get(fault, [])
        names = {"replica": [running.replica], "both": [running.replica], "all replicas": replicas.commands}
        for name in names.get(fault, []):
            replicas.restart(name)
            kills["replicas"] += 1
        for at in nodes:
            cluster.kill(at)
            kills["nodes"] += 1
        if len(nodes) == 1:
            replicas.await_events("committed", 2)
        for at in nodes:
            cluster.start(at)
        cluster.wait_ready()
    return kills


def judge(events: list[Event]) -> bool:
    """Print the figures, and return whether all goals are met."""
    begun = sorted((it for it in events if it.kind == "began"), key=lambda it: it.token)
    committed = {it.period: it.token for it in reversed(events) if it.kind == "committed"}
    periods = set(range(begun[0].period, max(committed) + 1))
    print(f"figure job_periods {len(periods)} count")
    for name, runs in sorted(Counter(it.replica for it in begun).items()):
        print(f"figure job_runs_{name} {runs} count")
    print(f"figure job_run_again {len(begun) - len({it.period for it in begun})} count")
    violations = {
        "missed": len(periods - {it.period for it in events if it.kind == "worked"}),
        "repeated_after_commit": sum(it.token > committed.get(it.period, it.token) for it in begun),
        "out_of_order": sum(late.period < early.period for early, late in itertools.pairwise(begun)),
    }
    for name, count in violations.items():
        print(f"figure job_{name} {count} count goal = 0 {'short' if count else 'met'}")
    return not any(violations.values())


def main() -> None:
    """Run the drill. Its directory is kept after a failure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--periods", type=int, default=200)
    parser.add_argument("--period-ms", type=int, default=1_000)
    parser.add_argument("--seed", type=int, default=random.randrange(2**32))
    asked = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="lockstep-jobs-"))
    print(f"seed {asked.seed}; logs in {directory}", flush=True)
    with contextlib.ExitStack() as stack:
        cluster = Deployment(directory)
        stack.callback(cluster.stop)
        replicas = stack.enter_context(contextlib.closing(Replicas(cluster, asked.period_ms)))
        for name in replicas.commands:
            replicas.restart(name)
        kills = break_things(cluster, replicas, asked.periods, random.Random(asked.seed))
    for what, count in kills.items():
        print(f"figure job_{what}_killed {count} count")
    if not judge(replicas.events()):
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
