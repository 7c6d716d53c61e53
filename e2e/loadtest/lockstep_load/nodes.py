"""Three nodes on this machine, for a test that names no cluster.

Invariant: at most one is down at a time, and none outlives the test.
"""

import atexit
import itertools
import logging
import shutil
import tempfile
import time
from pathlib import Path

from cluster import NODES, Cluster, NodePanicError  # of the Python client's tests
from gevent.event import Event

# Seconds that a node stays down: longer than elections and the cache's leases take, so that the others take over.
_DOWN = 5


class Nodes:
    """The nodes, and their directory."""

    def __init__(self) -> None:
        # After Ctrl-C the checker still needs them.
        self._cluster = Cluster(Path(tempfile.mkdtemp(prefix="lockstep-load-")), detached=True)
        atexit.register(self._cluster.stop)
        self.host = ",".join(self._cluster.endpoints)
        self.gateway = ",".join(f"http://{address}" for address in self._cluster.http_addresses)
        logging.info("three nodes run; their console is at http://%s/", self._cluster.http_addresses[0])

    def kill_in_turn(self, every: float, until: Event) -> None:
        """Kill one node after another, and start each again."""
        due = time.monotonic()
        for at in itertools.cycle(range(NODES)):
            due += every
            if until.wait(max(0, due - time.monotonic())):
                return
            logging.info("kill -9 node-%d", at + 1)
            self._cluster.kill(at)
            until.wait(_DOWN)
            self._cluster.restart(at)

    def stop(self) -> list[str]:
        """End the nodes, and return their panics."""
        try:
            self._cluster.stop()
        except NodePanicError as panics:
            return str(panics).splitlines()
        return []

    def clean_up(self, *, keep: bool) -> None:
        """Remove the nodes' data and logs, unless somebody has to look at them."""
        if keep:
            logging.info("the nodes' data and logs stay in %s", self._cluster.directory)
        else:
            shutil.rmtree(self._cluster.directory)
