"""A stream to some node, for as long as that answers.

Invariant: a stream that fails, or is silent for longer than its user allows, is replaced by one to another node.
After silence the next one has twice as long, so that a slow cluster is not taken for a dead one.
"""

import asyncio
import enum
import itertools
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

from lockstep.connection import backoff, clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import Method
from lockstep.errors import RefusedError

__all__ = ["Link", "Priority", "keep_linked"]

_log = logging.getLogger("lockstep")

# Patience grows no further, in seconds: a node that works answers or refuses far sooner.
_LONGEST_PATIENCE = 20.0
# After a stream that has lasted so many seconds, the next one begins with the usual patience.
_SETTLED = 30.0


class Priority(enum.IntEnum):
    """Which messages go first. gRPC sends one for each turn of the event loop, so a busy program has a backlog."""

    FIRST = 0
    URGENT = 1
    NORMAL = 2


class Link:
    """A stream to one node."""

    def __init__(self, nodes: Nodes, silences: int = 0) -> None:
        """Choose the node. `silences` counts the streams before it that were given up for theirs."""
        self.address = nodes.candidates()[0]
        self.has_served = False
        """Set once the node has said something useful."""
        self.silence = asyncio.timeout(None)
        self.is_left = False
        self._nodes = nodes
        self._stretch: int = 2 ** min(silences, 10)
        # Its users bound what is in flight.
        self._outbound: asyncio.PriorityQueue[tuple[Priority, int, Any]] = asyncio.PriorityQueue()
        self._numbers = itertools.count()

    @asynccontextmanager
    async def open(
        self, method: Method, pack: Callable[[Iterator[Any]], Any] = next
    ) -> AsyncIterator[AsyncGenerator[Any]]:
        """Open the stream, and give what the node says. `pack` makes one message of the first few that are ready."""
        try:
            async with aclosing(self._nodes.stream(self.address, method, self._requests(pack))) as answers:
                yield answers
        finally:
            self.send(None, Priority.FIRST)

    def send(self, message: Any, priority: Priority = Priority.NORMAL) -> None:
        """Send a message; None is the last. A function is called when its turn comes, for a message or nothing."""
        self._outbound.put_nowait((priority, next(self._numbers), message))

    def expect_answer(self, within: float | None, *, waited: float = 0.0) -> None:
        """Give up the stream after so long, of which `waited` is over, unless this is called again; None: never."""
        if within is not None:
            within = max(within, min(within * self._stretch, _LONGEST_PATIENCE)) - waited
        if not self.silence.expired() and not self.is_left:
            self.silence.reschedule(None if within is None else asyncio.get_running_loop().time() + within)

    def leave(self) -> None:
        """Give up the stream now, although its node answers."""
        self.expect_answer(0)
        self.is_left = True

    async def _requests(self, pack: Callable[[Iterator[Any]], Any]) -> AsyncGenerator[Any]:
        while (message := (await self._outbound.get())[2]) is not None:
            if not callable(message) or (message := message()) is not None:
                yield pack(self._ready(message))

    def _ready(self, first: Any) -> Iterator[Any]:
        """A message, and those that wait behind it. Each leaves the queue only when it is asked for."""
        yield first
        while not self._outbound.empty():
            entry = self._outbound.get_nowait()
            if (message := entry[2]) is None:
                self._outbound.put_nowait(entry)
                return
            if not callable(message) or (message := message()) is not None:
                yield message


async def keep_linked(nodes: Nodes, serve: Callable[[Link], Awaitable[bool]]) -> None:
    """Call `serve` with a link to one node after another, until it returns True or is refused for good."""
    failures = silences = 0
    while True:
        link, pause, began = Link(nodes, silences), 0.0, clock.now()
        try:
            async with link.silence:
                if await serve(link):
                    return
            words = "the node ended the stream"
        except TimeoutError:
            words = "no answer"
            silences += not link.is_left
            nodes.outage.failed(f"{link.address}: {words}")
        except RefusedError as error:
            if not error.is_transient:
                raise
            words, pause = str(error), error.retry_after
        _log.debug("%s: %s", link.address, words)
        nodes.suspect(link.address)
        silences = 0 if clock.now() - began >= _SETTLED else silences
        failures = 1 if link.has_served else failures + 1
        await asyncio.sleep(max(pause, backoff.pause(failures)))
