"""Following the keys of a prefix.

Invariant: the cursor never passes an event that is neither delivered nor queued, so another node can go on from it. A
slow reader slows the node's stream down instead of filling the memory.
"""

import asyncio
from collections import deque
from contextlib import aclosing
from types import TracebackType
from typing import Any, Self

from lockstep.caches.entry import Entry, kind_of, version_of
from lockstep.connection.link import Link, keep_linked
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, cache
from lockstep.errors import UnreachableError
from lockstep.events import CacheEvent, KeyDeleted, KeysMissed, KeyWritten

__all__ = ["CacheWatch"]

# A node speaks every second. After so many seconds without a word, the watch moves to another.
_SILENCE = 5.0


class CacheWatch:
    """The changes of a prefix: iterate over it. `lockstep.events` has what it reports.

    Changes coalesce: an event shows a key's latest committed state, never an older one than the event before, and may
    repeat it. Events of different keys come in any order. It waits for a cluster that does not answer.
    """

    def __init__(self, nodes: Nodes, namespace: str, prefix: bytes) -> None:
        """Begin to watch."""
        self._nodes = nodes
        self._request = cache.WatchRequest(namespace=namespace, prefix=prefix)
        self._has_cursor = asyncio.Event()
        self._unread: deque[CacheEvent] = deque()
        """The rest of one message."""
        self._has_news, self._is_read = asyncio.Event(), asyncio.Event()
        self._following = asyncio.create_task(keep_linked(nodes, self._hear))
        self._following.add_done_callback(lambda _: self._wake())

    async def opened(self) -> Self:
        """Wait until a node has fixed where the watch begins."""
        try:
            async with asyncio.timeout(self._nodes.request_timeout):
                await self._has_cursor.wait()
        except BaseException as error:
            self._following.cancel()
            if isinstance(error, TimeoutError):
                raise UnreachableError(f"no node began the watch within {self._nodes.request_timeout:g} s") from None
            raise
        self._raise_refusal()
        return self

    def __aiter__(self) -> Self:
        """Take one event after another, until the watch is closed."""
        return self

    async def __anext__(self) -> CacheEvent:
        """Wait for an event. Nothing is missed if the wait is cancelled."""
        while not self._unread:
            if self._following.done():
                self._raise_refusal()
                raise StopAsyncIteration
            self._has_news.clear()
            await self._has_news.wait()
        if len(self._unread) == 1:
            self._is_read.set()
        return self._unread.popleft()

    async def close(self) -> None:
        """Stop watching."""
        self._following.cancel()
        await asyncio.wait([self._following])

    async def __aenter__(self) -> Self:
        """Use it for a block."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        await self.close()

    def _wake(self) -> None:
        self._has_cursor.set()
        self._has_news.set()

    def _raise_refusal(self) -> None:
        if self._following.done() and not self._following.cancelled():
            self._following.result()

    async def _hear(self, link: Link) -> bool:
        link.expect_answer(min(_SILENCE, self._nodes.patience))
        async with aclosing(self._nodes.stream(link.address, CACHE.Watch, self._request)) as messages:
            async for message in messages:
                link.has_served = True
                self._accept(message)
                if self._unread:
                    link.expect_answer(None)
                    self._is_read.clear()
                    await self._is_read.wait()
                link.expect_answer(_SILENCE)
        return False

    def _accept(self, message: Any) -> None:
        self._unread += (
            KeyWritten(row.key, Entry(row.value, version_of(row)), kind_of(row), row.length or None)
            for row in message.written
        )
        self._unread += map(KeyDeleted, message.deleted)
        if message.missed:
            self._unread.append(KeysMissed())
        self._request.cursor = message.cursor
        self._wake()
