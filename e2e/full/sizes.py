"""Measures the resident memory of each item in the manual's sizing table, on one node and in Redis.

Invariant: every item is measured in new processes, and Redis gets the same commands as the node.
"""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from cluster import Cluster, until
from databases import EvictingKeys, Jobs, Keys, KeysWithTtls, Pages
from kind import Access, Kind
from limited import resident_bytes
from native import DelayedMessages, Messages, NativeKeys, OrderedMessages
from report import Report
from resp import Batch, Connection, Exchange, Outcome, value

from clients import Consumers

MIB = 1_000
"""The most memory at which a node uses no huge pages, which would blur the figures."""

# Of the node's limit. From 40 % on, it leaves values on disk.
_FILLED = 0.38
# A node keeps log entries in memory for up to 15 s.
_SETTLE_SECONDS = 17.0


class SmallHashes(Pages):
    """Four short fields, and a TTL."""

    def write(self) -> list[Exchange]:
        """Like a web session."""
        fields = ("visits", 7, "role", "member", "theme", "dark")
        return [
            step
            for nth, key in enumerate(self.keys)
            for step in [(("HSET", key, "name", value(nth, 16), *fields), 4), (("EXPIRE", key, 3_600), 1)]
        ]


class LargeHashes(Pages):
    """Hashes of 1 kB."""

    def write(self) -> list[Exchange]:
        """Twenty fields with 50 bytes of name and value."""
        return [
            (("HSET", key, *(it for at in range(20) for it in (f"field-{at:04}", value(20 * nth + at, 40)))), 20)
            for nth, key in enumerate(self.keys)
        ]


class DeletedKeys(NativeKeys):
    """Small keys that a native client has deleted. The node forgets them after a minute."""

    # The node's copies of these keys are not what is measured.
    settings: ClassVar = {"CACHE_CAPACITY_MIB": "4"}

    def add(self) -> Outcome:
        """Write a page of keys, and delete it."""
        outcome = super().add()
        return self.change(self.keys(self.pages[-1]), delete={}) if outcome is Outcome.DONE else outcome


class PlainConnections(Kind):
    """Idle Redis connections without TLS."""

    # The ports share the limit of open files evenly.
    settings: ClassVar = {"SQS_LISTEN": ""}

    def add(self) -> Outcome:
        """Open one."""
        self.access.redis().open()
        self.count += 1
        return Outcome.DONE


@dataclass(frozen=True)
class Item:
    """A row of the table. Adding ends at `most` items, or after `seconds`."""

    kind: type[Kind]
    room_mib: int | None = 299
    """How much of it a node of 512 MiB takes, if memory is what limits it."""
    most: int = 10_000_000
    seconds: float = 300
    goal_bytes: int | None = None
    goal_ratio: float | None = None


ITEMS = {
    "key": Item(Keys),
    "ttl_key": Item(KeysWithTtls),
    "lru_key": Item(EvictingKeys, room_mib=280, goal_ratio=2),
    "deleted_key": Item(DeletedKeys, room_mib=None, seconds=35),
    "small_hash": Item(SmallHashes, goal_ratio=1.75),
    "large_hash": Item(LargeHashes),
    "list_element": Item(Jobs),
    "message": Item(Messages, room_mib=None, most=5_000_000),
    "keyed_message": Item(OrderedMessages, most=3_000_000, goal_bytes=60),
    "delayed_message": Item(DelayedMessages, goal_bytes=200),
    "consumer": Item(Consumers, room_mib=219, most=2_000),
    "connection": Item(PlainConnections, room_mib=178, most=5_000),
}


def measure(item: Item, directory: Path, mib: int, report: Report) -> None:
    """Print its bytes, those in Redis, and how many fit into a node of 512 MiB."""
    with contextlib.ExitStack() as stack:
        cluster = Cluster(directory, 1, {**item.kind.settings, "MEMORY_MIB": str(mib)}, front_ends=True)
        stack.callback(cluster.stop)
        access, (pid,) = Access(cluster, mib, report), cluster.pids
        stack.callback(access.close)
        kind = item.kind(access)
        # A node that has just started still gives memory back.
        time.sleep(_SETTLE_SECONDS / 4)
        before, give_up = resident_bytes(pid), time.monotonic() + item.seconds
        while True:
            assert kind.add() is Outcome.DONE, f"adding failed after {kind.count} items"
            if kind.count >= item.most or resident_bytes(pid) > _FILLED * (mib << 20) or time.monotonic() > give_up:
                break
        settled = time.monotonic() + _SETTLE_SECONDS
        report.say(f"{kind.count} items, beside {before >> 20} MiB of an empty node")
        in_redis = _in_redis(kind, directory, report)
        time.sleep(max(0, settled - time.monotonic()))
        each = (resident_bytes(pid) - before) / kind.count
    report.figure("bytes", each, "bytes", item.goal_bytes)
    if in_redis:
        report.figure("redis_bytes", in_redis, "bytes")
        report.figure("times_redis", each / in_redis, "x", item.goal_ratio)
    if item.room_mib and each > 0:
        report.figure("fit_into_512_mib", round((item.room_mib << 20) / each), "count")


def redis_version() -> str:
    """That of the server that `LOCKSTEP_REDIS` names; empty if it names none."""
    server = os.environ.get("LOCKSTEP_REDIS")
    return subprocess.check_output([server, "--version"], text=True).split("v=")[1].split()[0] if server else ""


def _in_redis(kind: Kind, directory: Path, report: Report) -> float | None:
    if not isinstance(kind, Pages | PlainConnections) or not os.environ.get("LOCKSTEP_REDIS"):
        return None
    with _redis(directory) as (address, pid), contextlib.ExitStack() as opened:

        def connect() -> Connection:
            return opened.enter_context(contextlib.closing(Connection(address, None, [], kind.access.patience)))

        redis = connect()
        until("Redis answers", lambda: redis.run(Batch([])) is Outcome.DONE)
        if isinstance(kind, EvictingKeys):
            assert redis.ask("CONFIG", "SET", "maxmemory", 1 << 40, "maxmemory-policy", "allkeys-lru") == ["+OK"]
        before = resident_bytes(pid)
        if isinstance(kind, Pages):
            assert all(redis.run(kind.written, page) is Outcome.DONE for page in kind.pages)
        else:
            for _ in range(kind.count):
                connect().open()
        report.say("Redis has them too")
        # Redis finishes growing its tables, and shrinks idle connections' buffers, in the background.
        time.sleep(_SETTLE_SECONDS / 2)
        return (resident_bytes(pid) - before) / kind.count


@contextlib.contextmanager
def _redis(directory: Path) -> Iterator[tuple[str, int]]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [os.environ["LOCKSTEP_REDIS"], "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen([*command, "--logfile", "redis.log"], cwd=directory) as server:
        try:
            yield f"127.0.0.1:{port}", server.pid
        finally:
            server.kill()
