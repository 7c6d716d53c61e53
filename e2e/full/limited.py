"""A deployment whose nodes each run in a memory control group, where the kernel kills a node that exceeds its limit.

Invariant: the groups are children of this process's own, and are removed at the end.
"""

import contextlib
import http.client
import os
import shutil
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cluster import NODES, Cluster
from deployment import Deployment

# Ten times the usual limit.
_MOST_MIB = 5_120


def largest_limit() -> int:
    """The largest memory limit, in MiB, at which this machine can hold the nodes when they are full."""
    (free_kib,) = (line.split()[1] for line in Path("/proc/meminfo").read_text().splitlines() if "MemAvailable" in line)
    # One share is for the drill and the page cache.
    by_memory = (int(free_kib) >> 10) // (NODES + 1)
    # A node's disk may hold its state in the log and in a snapshot, and there is the backup.
    by_disk = (shutil.disk_usage(tempfile.gettempdir()).free >> 20) // (2 * NODES + 1)
    return min(_MOST_MIB, by_memory, by_disk)


def create_groups(mib: int) -> list[Path]:
    """A control group for each node; none without root, or where this process's group cannot have limited children."""
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    controller, file = ("memory", "memory.limit_in_bytes") if "memory" in paths else ("", "memory.max")
    parent = Path("/sys/fs/cgroup", controller, paths.get(controller, "/").lstrip("/"))
    groups = []
    try:
        for at in range(NODES):
            group = parent / f"lockstep-{os.getpid()}-{at}"
            group.mkdir()
            groups.append(group)
            (group / file).write_text(str(mib << 20))
    except OSError:
        for group in groups:
            group.rmdir()
        return []
    return groups


def resident_bytes(pid: int) -> int:
    """The memory that a process cannot give back to the kernel; 0 if it has ended."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:
        return 0
    return sum(int(line.split()[1]) << 10 for line in lines if line.startswith("RssAnon:"))


class LimitedCluster(Cluster):
    """Without control groups the nodes get the setting `memory_mib`, and only `resident_bytes` shows an excess."""

    def __init__(self, directory: Path, mib: int, settings: Mapping[str, str], **options: Any) -> None:
        """Start the nodes."""
        self.groups = create_groups(mib)
        settings = {**settings, **({} if self.groups else {"MEMORY_MIB": str(mib)})}
        try:
            super().__init__(directory, settings=settings, **options)
        except BaseException:
            self._remove_groups()
            raise

    def command(self, at: int) -> list[str | Path]:
        """The node joins its group before it starts, as in a container."""
        joining: list[str | Path] = ["sh", "-c", 'echo $$ >"$0" && exec "$@"']
        return (
            [*joining, self.groups[at] / "cgroup.procs", *super().command(at)] if self.groups else super().command(at)
        )

    def lose_disk(self, at: int) -> None:
        """End a node, and delete its data."""
        self.kill(at)
        shutil.rmtree(self.directory / f"node-{at + 1}")

    def dead_nodes(self) -> list[int]:
        """The nodes that do not run."""
        return [at for at, process in self._processes.items() if process.poll() is not None]

    def kills(self) -> int:
        """How often a node has died. The kernel also counts those that it killed while the drill was stopping them."""
        files = [group / name for group in self.groups for name in ("memory.oom_control", "memory.events")]
        lines = [line for file in files if file.exists() for line in file.read_text().splitlines()]
        return max(len(self.dead_nodes()), sum(int(line.split()[1]) for line in lines if line.startswith("oom_kill ")))

    def stop(self) -> None:
        """End the nodes, and remove their groups."""
        try:
            super().stop()
        finally:
            self._remove_groups()

    def _remove_groups(self) -> None:
        while self.groups:
            self.groups.pop().rmdir()


class LimitedDeployment(LimitedCluster, Deployment):
    """Three such nodes, with TLS and users."""

    def metric(self, address: str, name: str, timeout: float) -> int:
        """A metric without labels, of the node that has this HTTP address."""
        connection = http.client.HTTPSConnection(address, timeout=timeout, context=self.tls)
        with contextlib.closing(connection):
            connection.request("GET", "/metrics", headers={"Authorization": f"Bearer {self.admin.token}"})
            response = connection.getresponse()
            text = response.read().decode()
        assert response.status == http.client.OK, text
        return sum(int(line.split()[1]) for line in text.splitlines() if line.startswith(f"{name} "))
