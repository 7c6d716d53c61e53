"""Fills three nodes with one kind of state or of client, and uses them while they are full, beside another user.

Invariant: the figures of kills and of the other user are printed even if the drill could not go on.
"""

import contextlib
import subprocess
import threading
import time
import traceback
from collections import Counter
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from cluster import NODES, program
from databases import LargeLists
from kind import RULES, Access, Kind
from limited import LimitedDeployment, resident_bytes
from lockstep.connection.wire import CACHE, CLUSTER
from neighbour import History, Neighbour, Step
from report import Report
from resp import Outcome
from rpc import failures

from clients import Clients

OPERATIONS = ("backup", "restart", "replacement", "restore")

_FAILOVERS = ("restart", "replacement")
# Not the first, which clients crowd.
_STOPPED_NODE = NODES - 1
_SAMPLE_INTERVAL = 0.05
_STATUS_INTERVAL = 0.1
_PROGRESS_INTERVAL = 15.0
# The manual asks for this much. On smaller nodes, a backup or a snapshot can cause refusals for a moment.
_LEAST_MIB_WITHOUT_REFUSALS = 512
_TAKEOVERS = "lockstep_raft_takeovers_total"
# Of `NodeLifecycle` and `ReplicaVerdict`.
_ACTIVE = 1
_DIVERGED, _UNDECIDED = 2, 3


class Filling:
    """One kind's turn, on a new cluster."""

    def __init__(self, cluster: LimitedDeployment, mib: int, report: Report) -> None:
        """Add the user who fills it."""
        self._cluster, self._report = cluster, report
        self._access = Access(cluster, mib, report, cluster.user("large", *RULES).token, cluster.ca, cluster.tls)
        self._admin = replace(self._access, token=cluster.admin.token, opened=contextlib.ExitStack())
        self._rpc = self._admin.rpc()
        self._phases: list[tuple[str, float]] = [("start", 0.0)]
        self._peak = 0
        self._backup = cluster.directory / "backup"

    def run(self, kind: type[Kind], skipped: Collection[str], ballast: int) -> None:
        """Go through all phases but the skipped ones. Clients find `ballast` percent of the memory in use."""
        endpoints = self._cluster.endpoints[: 1 if issubclass(kind, Clients) else NODES]
        with contextlib.ExitStack() as stack:
            stack.callback(self._admin.close)
            stack.callback(self._access.close)
            neighbour = stack.enter_context(contextlib.closing(Neighbour(self._cluster, endpoints)))
            stack.enter_context(self._watching())
            try:
                if ballast and issubclass(kind, Clients):
                    self._add_ballast(ballast)
                self._go_through(kind, skipped)
            except Exception as error:
                traceback.print_exc()
                self._report.violation(f"{self._phases[-1][0]}: {error!r:.500}")
            self._report.figure("peak_memory", self._peak / 2**20, "MiB", goal=self._access.mib, required=True)
            self._report.figure("kills", self._cluster.kills(), "count", goal=0, required=True)
            self._judge(neighbour.finish())
            if self._backup.exists() and "restore" not in skipped and not issubclass(kind, Clients):
                self._restore()

    def _go_through(self, kind: type[Kind], skipped: Collection[str]) -> None:
        self._admin.wait("the cluster is whole", self._is_whole)
        elections = self._elections()
        self._begin("fill")
        filler = kind(self._access)
        self._fill(filler)
        self._report.figure("stored", filler.count, "count")
        self._begin("work")
        filler.work()
        if not issubclass(kind, Clients):
            self._use_new_namespace()
        self._report.figure("elections", self._elections() - elections, "count", goal=0)
        operations = {"backup": lambda: self._back_up(filler), "restart": self._restart, "replacement": self._replace}
        for name, operation in operations.items():
            if name not in skipped:
                self._begin("refill")
                filler.fill()
                self._begin(name)
                self._report.figure(name, operation(), "s")
        self._begin("check")
        filler.check()
        self._begin("refill")
        filler.fill()
        self._begin("empty")
        filler.empty()
        began = time.monotonic()
        self._access.wait("there is room again", filler.accepts)
        self._report.figure("room_after", time.monotonic() - began, "s", goal=5)
        if "replacement" not in skipped:
            self._compare_replicas()

    def _use_new_namespace(self) -> None:
        def is_stored() -> bool:
            answer = self._rpc.unless_full(CACHE.Execute, namespace="new", operations=[{"key": b"k", "put": {}}])
            return answer is not None and not failures(answer.results)

        self._admin.wait("a new namespace", lambda: self._rpc.unless_full(CACHE.DeclareNamespace, name="new"))
        self._admin.wait("a new namespace takes a write", is_stored)

    def _compare_replicas(self) -> None:
        self._begin("comparison")
        for shard in self._rpc(CLUSTER.CompareReplicas).shards:
            assert {_DIVERGED, _UNDECIDED}.isdisjoint(it.verdict for it in shard.replicas), f"replicas differ: {shard}"

    def _fill(self, filler: Kind) -> None:
        def is_named() -> bool:
            if any(filler.largest_user in node.resources.memory_low for node in self._rpc(CLUSTER.GetStatus).nodes):
                return True
            # The nodes may have given memory back since they refused.
            filler.fill()
            return False

        filler.fill()
        if filler.largest_user:
            self._access.wait(f"the status names the {filler.largest_user}", is_named)

    def _add_ballast(self, percent: int) -> None:
        self._begin("ballast")
        with contextlib.ExitStack() as opened:
            lists = _Ballast(replace(self._access, opened=opened))
            while self._largest() < (self._access.mib << 20) * percent // 100:
                outcome = self._access.wait("an answer", lambda: (it := lists.add()) is not Outcome.IN_DOUBT and it)
                if outcome is Outcome.REFUSED:
                    break

    def _back_up(self, filler: Kind) -> float:
        began = time.monotonic()
        with ThreadPoolExecutor(1) as thread:
            backup = thread.submit(self._run_backup_command, "save")
            while not backup.done() and filler.work_beside_backup():
                pass
        backup.result()
        return time.monotonic() - began

    def _restore(self) -> None:
        """The backup of a full cluster must fit into new nodes of the same size."""
        self._begin("restore")
        for at in range(NODES):
            self._cluster.lose_disk(at)
        for at in range(NODES):
            self._cluster.start(at)
        self._cluster.wait_ready()
        began = time.monotonic()
        self._run_backup_command("restore")
        self._report.figure("restore", time.monotonic() - began, "s")
        self._report.figure("restore_memory", self._largest() / 2**20, "MiB")
        self._report.figure("restore_kills", self._cluster.kills(), "count", goal=0, required=True)

    def _run_backup_command(self, verb: str) -> None:
        command: list[str | Path] = [program("lockstepctl"), "backup", verb, self._backup]
        environment = self._cluster.admin.environment | {"LOCKSTEP_ENDPOINTS": ",".join(self._cluster.endpoints)}
        timeout = self._access.patience
        ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=timeout, check=False)
        assert ended.returncode == 0, ended.stderr

    def _restart(self) -> float:
        self._cluster.terminate(_STOPPED_NODE)
        return self._start()

    def _replace(self) -> float:
        self._cluster.lose_disk(_STOPPED_NODE)
        return self._start()

    def _start(self) -> float:
        began = time.monotonic()
        self._cluster.start(_STOPPED_NODE)
        self._admin.wait("the cluster is whole", self._is_whole)
        return time.monotonic() - began

    def _is_whole(self) -> bool:
        # A status costs every node some work.
        time.sleep(_STATUS_INTERVAL)
        status = self._rpc(CLUSTER.GetStatus)
        serving = {node.node_id for node in status.nodes if node.ready and node.lifecycle == _ACTIVE}
        voters = [{replica.node_id for replica in shard.replicas if replica.voter} for shard in status.shards]
        return len(serving) == NODES and all(found == serving for found in voters)

    def _elections(self) -> int:
        """All terms but those that a leader asked for, as it does when its node is short of memory."""

        def read() -> tuple[int, int]:
            time.sleep(_STATUS_INTERVAL)
            terms = sum(shard.term for shard in self._rpc(CLUSTER.GetStatus).shards)
            return terms, sum(map(self._takeovers, self._cluster.http_addresses))

        # The two are not read at the same moment, so a handover in between would count as an election.
        terms, takeovers = self._admin.wait("the terms stay the same", lambda: (first := read()) == read() and first)
        return int(terms - takeovers)

    def _takeovers(self, address: str) -> int:
        return self._cluster.metric(address, _TAKEOVERS, self._admin.patience)

    def _largest(self) -> int:
        return max(map(resident_bytes, self._cluster.pids))

    def _begin(self, phase: str) -> None:
        self._phases.append((phase, time.monotonic()))
        self._show_progress()

    def _show_progress(self) -> None:
        sizes = ", ".join(str(resident_bytes(pid) >> 20) for pid in self._cluster.pids)
        self._report.say(f"{self._phases[-1][0]} (the nodes use {sizes} MiB)")

    @contextlib.contextmanager
    def _watching(self) -> Iterator[None]:
        stopped = threading.Event()

        def watch() -> None:
            shown = 0.0
            while not stopped.wait(_SAMPLE_INTERVAL):
                self._peak = max(self._peak, self._largest())
                if time.monotonic() > max(shown, self._phases[-1][1]) + _PROGRESS_INTERVAL:
                    shown = time.monotonic()
                    self._show_progress()

        thread = threading.Thread(target=watch, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def _phases_of(self, step: Step) -> list[str]:
        first = [name for name, began in self._phases if began <= step.began][-1]
        return [first, *(name for name, began in self._phases if step.began < began <= step.ended)]

    def _judge(self, history: History) -> None:
        report = self._report.about("neighbour")
        for error in history.errors[:5]:
            report.say(f"could not {error}")
        refusals = Counter(
            f"{it} in {step.name} during {self._phases_of(step)[0]}" for step in history.steps for it in step.refusals
        )
        for what, count in refusals.items():
            report.say(f"{count} times {what}")
        required = self._access.mib >= _LEAST_MIB_WITHOUT_REFUSALS
        report.figure("lost_sessions", int(history.has_lost_session), "count", goal=0, required=True)
        report.figure("errors", len(history.errors), "count", goal=0, required=True)
        report.figure("refusals", refusals.total(), "count", goal=0, required=required)
        timed = [step for step in history.steps if set(self._phases_of(step)).isdisjoint(_FAILOVERS)]
        if longest := max(timed, key=lambda step: step.ended - step.began, default=None):
            report.say(f"waited longest in {longest.name} during {self._phases_of(longest)[0]}")
            report.figure("longest_wait", longest.ended - longest.began, "s", goal=0.5)


class _Ballast(LargeLists):
    """In a database of its own, so that the clients' database stays small."""

    first_database = 1
