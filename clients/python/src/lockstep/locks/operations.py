"""The operations of a session that have no answer yet.

Invariants: an operation keeps its serial and its arguments, so it takes effect once, however often and to whichever
node it is sent. It stays here until its final answer comes or the session is lost; an acquisition that nobody waits for
any more is abandoned, until every shard has confirmed that nothing of it is held.
"""

import asyncio
import random
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from lockstep import traces
from lockstep.connection.wire import lock

__all__ = ["Operation", "Operations"]

# How far the first operation without an answer may lag behind before answers after it are acknowledged one range by
# one: far below the 4,096 that a shard keeps, and above what is under way in most sessions.
_MAX_LAG = 512
# The cluster takes no more in one request.
_MAX_RANGES = 4


@dataclass(eq=False)
class Operation:
    """One operation."""

    serial: int
    kind: str
    """The field of `lock.v1.Operation` that has the request."""
    request: Any
    answer: asyncio.Future[Any]
    traceparent: str
    """Of its caller; empty unless the application traces."""
    times_sent: int = 0
    """0 as long as no node can know of it."""
    is_abandoned: bool = False
    failures: int = 0
    room: asyncio.Semaphore | None = None
    """The bound that it counts against."""


class Operations:
    """All of them, by serial."""

    def __init__(self) -> None:
        """Begin with serial 1."""
        self._next_serial = 1
        self._pending: dict[int, Operation] = {}

    def __iter__(self) -> Iterator[Operation]:
        """In the order of their serials."""
        return iter(list(self._pending.values()))

    def __contains__(self, operation: Operation) -> bool:
        """Whether it still has no answer."""
        return operation.serial in self._pending

    def add(self, kind: str, request: Any) -> Operation:
        """Number an operation."""
        answer = asyncio.get_running_loop().create_future()
        operation = Operation(self._next_serial, kind, request, answer, traces.traceparent())
        self._next_serial += 1
        self._pending[operation.serial] = operation
        return operation

    def get(self, serial: int) -> Operation | None:
        """The operation of a serial, if it has no answer."""
        return self._pending.get(serial)

    def remove(self, operation: Operation) -> None:
        """Its answer is final."""
        self._pending.pop(operation.serial, None)

    def message(self, operation: Operation) -> Any:
        """What to send for it, now."""
        operation.times_sent += 1
        if operation.is_abandoned:
            names = [spec.name for spec in operation.request.locks]
            return lock.SessionRequest(abandon=lock.AbandonOperation(serial=operation.serial, names=names))
        request = lock.Operation(
            serial=operation.serial,
            acked_below=next(iter(self._pending)),
            acked=self._acknowledged(),
            traceparent=operation.traceparent,
            **{operation.kind: operation.request},
        )
        return lock.SessionRequest(operation=request)

    def _acknowledged(self) -> list[Any]:
        """Answers that have come while earlier operations wait for long.

        They are picked anew each time, so every shard hears of all of them.
        """
        if self._next_serial - next(iter(self._pending)) <= _MAX_LAG:
            return []
        gaps = [(a + 1, b - 1) for a, b in pairwise([*self._pending, self._next_serial]) if b - a > 1]
        picked = sorted(random.sample(gaps, min(len(gaps), _MAX_RANGES)))
        return [lock.SerialRange(first=first, last=last) for first, last in picked]
