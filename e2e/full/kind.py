"""What the drill needs of each kind of state and of client, and how a kind reaches the cluster.

Invariant: every wait has a limit, and ends at once if a node has died.
"""

import contextlib
import ssl
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar

from cluster import Cluster, until
from limited import resident_bytes
from report import Report
from resp import Batch, Command, Connection, Outcome, page_name
from rpc import Rpc

RULES = ("cache admin redis-*", "cache admin large", "queue admin large*", "lock use large/*")
"""The rights of the user who fills the cluster."""

# A snapshot can cause a refusal or two while there is still room, so a cluster counts as full only after several.
_FIRST_REFUSALS, _LATER_REFUSALS = 10, 2
_REFUSAL_PAUSE = 0.1


@dataclass(frozen=True)
class Access:
    """One user's access to a cluster whose nodes have `mib` each. `close` closes all connections that it has made."""

    cluster: Cluster
    mib: int
    report: Report
    token: str | None = None
    ca: Path | None = None
    tls: ssl.SSLContext | None = None
    opened: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    @property
    def patience(self) -> float:
        """The limit of each wait in seconds, far beyond every goal."""
        return 180 * max(1, self.mib / 1_024)

    def redis(self, node: int = 0, database: int = 0) -> Connection:
        """A connection to the Redis port."""
        login: list[Command] = [] if self.token is None else [("AUTH", self.token)]
        connection = Connection(
            self.cluster.redis_addresses[node], self.tls, [*login, ("SELECT", database)], self.patience
        )
        self.opened.callback(connection.close)
        return connection

    def rpc(self, node: int = 0) -> Rpc:
        """A connection to the gRPC port."""
        rpc = Rpc(self.cluster.endpoints[node], self.ca, self.token, self.patience)
        self.opened.callback(rpc.close)
        return rpc

    def wait(self, what: str, condition: Callable[[], Any]) -> Any:
        """Wait until a condition holds, and return what it gives."""

        def holds() -> Any:
            assert all(map(resident_bytes, self.cluster.pids)), f"{what}: a node has died"
            return condition()

        return until(what, holds, self.patience)

    def insist(self, connection: Connection, batch: Batch, page: bytes = page_name(0)) -> None:
        """Run a batch that is safe to repeat, and that even a full cluster must accept."""

        def is_done() -> bool:
            outcome = connection.run(batch, page)
            assert outcome is not Outcome.REFUSED, f"refused for lack of memory: {batch.request!r:.100}"
            return outcome is Outcome.DONE

        self.wait(f"an answer to {batch.request!r:.100}", is_done)

    def close(self) -> None:
        """Disconnect. New connections can still be made."""
        self.opened.close()


class Kind:
    """Something that takes memory. `count` says how many items or clients there are."""

    settings: ClassVar[Mapping[str, str]] = {}
    """For the nodes."""
    largest_user = ""
    """What the status of the full cluster must name, if anything."""

    def __init__(self, access: Access) -> None:
        """Nothing is filled yet."""
        self.access = access
        self.count = 0
        self._was_full = False

    def add(self) -> Outcome:
        """Add some items or clients."""
        raise NotImplementedError

    def fill(self) -> None:
        """Add until the cluster refuses. A later call takes up the room that has come free."""
        refusals = _LATER_REFUSALS if self._was_full else _FIRST_REFUSALS
        while refusals:
            outcome = self.access.wait("an answer", lambda: (it := self.add()) is not Outcome.IN_DOUBT and it)
            if outcome is Outcome.REFUSED:
                refusals -= 1
                time.sleep(_REFUSAL_PAUSE)
        self._was_full = True
        assert self.count, "nothing was accepted"

    def work(self) -> None:
        """Run the operations that the full cluster may still accept, on everything."""

    def work_beside_backup(self) -> bool:
        """Do a step of what users do while a backup runs. False if there is nothing to do."""
        return False

    def check(self) -> None:
        """Verify that everything is still there."""

    def empty(self) -> None:
        """Remove enough that there must be room again."""
        raise NotImplementedError

    def accepts(self) -> bool:
        """Whether there is room."""
        return self.add() is Outcome.DONE
