"""The kinds of state that fill a cluster. Each can be filled, worked on while the cluster is full, and emptied.

Invariant: `fill` returns only after a refusal for memory, and raises on any other error.
"""

import itertools
import subprocess
from collections.abc import Iterable, Iterator
from typing import Any

from cluster import program
from deployment import Deployment, User
from wire import Wire, Word

PIPELINE = 1_000
Command = tuple[Word, ...]
POP_AND_RESERVE = "local job = redis.call('RPOP', KEYS[1]); redis.call('HSET', KEYS[2], 'last', #job); return 1"


def _is_refusal(reply: Any) -> bool:
    if isinstance(reply, str) and reply.startswith("-"):
        if not reply.startswith("-OOM"):
            raise AssertionError(reply)
        return True
    return False


class Keys:
    """Small keys in a Redis database, which `FLUSHDB` removes."""

    largest_user = "namespace redis-0"

    def __init__(self, cluster: Deployment, user: User) -> None:
        """Nothing is stored yet."""
        self._cluster, self._user = cluster, user
        self.count = 0

    def write(self, nth: int) -> Command:
        """The command that stores one item."""
        return ("SET", f"key:{nth:012}", "12345678")

    def fill(self) -> None:
        """Write until memory is refused."""
        self.count = self.send(map(self.write, itertools.count()))

    def work(self) -> None:
        """Run what a full cluster still accepts, or refuses without harm, on everything."""
        self.send(("EXPIRE", self.write(nth)[1], 3_600) for nth in range(self.count))

    def empty(self) -> None:
        """Delete enough that writes must resume."""
        self.clear()

    def clear(self) -> None:
        """Delete everything."""
        assert self.send([("FLUSHDB",)]) == 1

    def accepts(self) -> bool:
        """Whether a write is accepted."""
        return self.send([self.write(0)]) == 1

    def send(self, commands: Iterable[Command]) -> int:
        """Send commands until one is refused for memory, and return how many were accepted."""
        wire, accepted = Wire(self._cluster.redis_address, self._cluster.tls), 0
        remaining: Iterator[Command] = iter(commands)
        with wire.socket:
            assert wire("AUTH", self._user.token) == "+OK"
            while batch := list(itertools.islice(remaining, PIPELINE)):
                refused = sum(map(_is_refusal, wire.pipeline(batch)))
                accepted += len(batch) - refused
                if refused:
                    break
        return accepted


class Lists(Keys):
    """Lists of 4 kB. Three of every four are deleted, which leaves gaps in all of the allocator's pages."""

    def write(self, nth: int) -> Command:
        """Store a list."""
        return ("RPUSH", f"list:{nth}", *["x" * 1_000] * 4)

    def empty(self) -> None:
        """Keep every fourth."""
        doomed = [("DEL", f"list:{nth}") for nth in range(self.count) if nth % 4]
        assert self.send(doomed) == len(doomed)


class Jobs(Keys):
    """One list of jobs, which workers take with a script that also stores something."""

    BATCH = 8

    def write(self, nth: int) -> Command:
        """Add jobs of 500 bytes."""
        return ("LPUSH", "jobs", *[f"{nth:0500}"] * self.BATCH)

    def work(self) -> None:
        """Take some jobs."""
        assert self.send([("EVAL", POP_AND_RESERVE, 2, "jobs", "reserved")] * PIPELINE) == PIPELINE

    def empty(self) -> None:
        """Drop the older half."""
        assert self.send([("LTRIM", "jobs", 0, self.count * self.BATCH // 2)]) == 1


class Messages:
    """Messages that are delayed until tomorrow."""

    largest_user = "queue large"
    BATCH = 20_000

    def __init__(self, cluster: Deployment, user: User) -> None:
        """Create the queue."""
        self._cluster, self._user = cluster, user
        self.count = 0
        cluster.ctl("queue", "create", "large")

    def fill(self) -> None:
        """Publish until memory is refused."""
        while self._publish(self.BATCH):
            self.count += self.BATCH

    def work(self) -> None:
        """Look at the messages."""
        self._cluster.ctl("queue", "peek", "large")

    def empty(self) -> None:
        """Drop all messages."""
        self._cluster.ctl("queue", "purge", "large")

    def clear(self) -> None:
        """Delete the queue."""
        self._cluster.ctl("queue", "rm", "large")

    def accepts(self) -> bool:
        """Whether a message is accepted."""
        return self._publish(1)

    def _publish(self, count: int) -> bool:
        command = [program("lockstepctl"), "queue", "publish", "large", "--delay", "24h"]
        lines, environment = f"{'x' * 50}\n" * count, self._user.environment
        ended = subprocess.run(command, input=lines, env=environment, capture_output=True, text=True, check=False)
        assert ended.returncode == 0 or "memory" in ended.stderr, ended.stderr
        return ended.returncode == 0


KINDS: dict[str, type[Keys | Messages]] = {"keys": Keys, "lists": Lists, "jobs": Jobs, "messages": Messages}
