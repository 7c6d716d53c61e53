"""Several kinds of client at once, on nodes that data has filled already.

Invariant: the clients have left, and there is room again, before the drill goes on: they keep the nodes' fuses blown.
"""

import contextlib
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import ClassVar

from databases import LargeLists
from kind import Access
from resp import PAGE, Command
from wire import encode

from clients import Crowd


def _names(kind: str, client: int, count: int) -> list[str]:
    return [f"{kind}:{client}:{nth:0100}" for nth in range(count)]


class MixedClients(Crowd):
    """Each kind stays within its own budget, but together they would take more than the data leaves."""

    # The ports share the limit of open files evenly.
    settings: ClassVar[Mapping[str, str]] = {"SQS_LISTEN": ""}

    def arrive(self) -> int:
        """One client of each kind for every MiB, spread over the nodes. None of them reads."""
        with contextlib.closing(replace(self.access, opened=contextlib.ExitStack())) as own:
            lists = LargeLists(own)
            lists.fill()
            key = lists.keys[0].replace(PAGE, lists.pages[0])
            crowd = replace(own, opened=contextlib.ExitStack())
            with contextlib.closing(crowd), ThreadPoolExecutor() as threads:
                arrived = sum(threads.map(lambda nth: self._connect(crowd, nth, key), range(own.mib)))
            lists.empty()
            began = time.monotonic()
            own.wait("there is room again", lists.accepts)
            own.report.figure("room_after_crowd", time.monotonic() - began, "s", goal=5)
        return arrived

    def _connect(self, access: Access, nth: int, key: bytes) -> int:
        kinds: list[list[Command]] = [
            [("SUBSCRIBE", *_names("channel", nth, 300))],
            [("BLPOP", *_names("list", nth, 1_000), 0)],
            [("XREAD", "BLOCK", 0, "STREAMS", *_names("stream", nth, 1_000), *"$" * 1_000)],
            [("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("MGET", *_names("key", nth, 500))],
            [("LRANGE", key, 0, -1)] * 200,
        ]
        arrived = 0
        for commands in kinds:
            # A node refuses a connection by closing it.
            with contextlib.suppress(OSError):
                connection = access.redis(nth % len(access.cluster.pids)).open()
                connection.sendall(b"".join(encode(*it) for it in commands))
                arrived += 1
        return arrived
