"""Opens a node that the last release has filled, under the same limit, and compares how much fits into each.

Invariant: both releases are filled by the same code, each on a new directory.
"""

import contextlib
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from cluster import program
from kind import Access, Kind
from limited import LimitedCluster, resident_bytes
from report import Report

MIB = 1_024
KINDS = ("keys", "hashes", "delayed")

_LEAST_CAPACITY = 0.85


class _Node(LimitedCluster):
    def __init__(self, directory: Path, mib: int, kind: type[Kind], executable: Path) -> None:
        self.executable = executable
        super().__init__(directory, mib, kind.settings, nodes=1, front_ends=True)

    def command(self, at: int) -> list[str | Path]:
        return [self.executable if it == program("lockstep-node") else it for it in super().command(at)]


@contextlib.contextmanager
def _filled(
    kind: type[Kind], directory: Path, mib: int, executable: Path, report: Report
) -> Iterator[tuple[_Node, Kind]]:
    with contextlib.ExitStack() as stack:
        node = _Node(directory, mib, kind, executable)
        stack.callback(node.stop)
        filler = kind(stack.enter_context(contextlib.closing(Access(node, mib, report))))
        filler.fill()
        report.figure("stored", filler.count, "count")
        yield node, filler
        report.figure("kills", node.kills(), "count", goal=0, required=True)
    shutil.rmtree(directory / "node-1")


def measure(kind: type[Kind], directory: Path, mib: int, report: Report) -> None:
    """Print the figures of one kind of state."""
    today, released = program("lockstep-node"), Path(os.environ["LOCKSTEP_RELEASE_PROGRAMS"]) / "lockstep-node"
    with _filled(kind, directory, mib, released, report.about("released")) as (node, filler):
        before = filler.count
        node.terminate(0)
        node.executable, began = today, time.monotonic()
        node.restart(0)
        report.figure("opening", time.monotonic() - began, "s")
        filler.check()
        report.figure("memory", resident_bytes(node.pids[0]) / 2**20, "MiB", goal=mib, required=True)
        filler.empty()
        filler.access.wait("there is room again", filler.accepts)
    with _filled(kind, directory, mib, today, report.about("today")) as (_, filler):
        report.figure("capacity_lost", 100 * (1 - filler.count / before), "%", goal=100 * (1 - _LEAST_CAPACITY))
