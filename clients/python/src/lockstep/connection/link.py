"""A stream to some node, for as long as that answers.

Invariant: a stream that fails, or is silent for longer than its user allows, is replaced by one to another node.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing
from typing import Any

from lockstep.connection import backoff
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import Method
from lockstep.errors import RefusedError

__all__ = ["Link", "keep_linked"]

_log = logging.getLogger("lockstep")


class Link:
    """A stream to one node."""

    def __init__(self, nodes: Nodes) -> None:
        """Choose the node."""
        self.address = nodes.candidates()[0]
        self.has_served = False
        """Set once the node has said something useful."""
        self.silence = asyncio.timeout(None)
        self._nodes = nodes
        self._outbound: asyncio.Queue[Any] = asyncio.Queue()  # its users bound what is in flight

    def open(self, method: Method) -> AbstractAsyncContextManager[AsyncGenerator[Any, None]]:
        """Open the stream, and give what the node says."""
        return aclosing(self._nodes.stream(self.address, method, self._outbound))

    def send(self, message: Any) -> None:
        """Send a message; None is the last."""
        self._outbound.put_nowait(message)

    def expect_answer(self, within: float | None) -> None:
        """Give up the stream after so long, unless this is called again; None: never."""
        if not self.silence.expired():
            self.silence.reschedule(None if within is None else asyncio.get_running_loop().time() + within)


async def keep_linked(nodes: Nodes, serve: Callable[[Link], Awaitable[bool]]) -> None:
    """Call `serve` with a link to one node after another, until it returns True or is refused for good."""
    failures = 0
    while True:
        link, pause = Link(nodes), 0.0
        try:
            async with link.silence:
                if await serve(link):
                    return
            words = "the node ended the stream"
        except TimeoutError:
            words = "no answer"
            nodes.outage.failed(f"{link.address}: {words}")
        except RefusedError as error:
            if not error.is_transient:
                raise
            words, pause = str(error), error.retry_after
        _log.debug("%s: %s", link.address, words)
        nodes.suspect(link.address)
        failures = 1 if link.has_served else failures + 1
        await asyncio.sleep(max(pause, backoff.pause(failures)))
