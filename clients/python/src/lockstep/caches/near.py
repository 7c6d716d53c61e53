"""The near cache: copies of a node's keys in this process.

Invariants: no copy outlives the stream that it came on, and none is shown in a forked process, which would not hear of
recalls.

A miss is an ordinary read. The key is borrowed afterwards, so no caller ever waits for this stream.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Any

from lockstep.caches.copies import Copies, Copy, cost
from lockstep.caches.entry import Entry
from lockstep.connection import clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, cache
from lockstep.errors import LockstepError

__all__ = ["NearCache", "NearCacheStats"]

_log = logging.getLogger("lockstep")

# How often the lease of 400 ms is renewed, in seconds: two renewals may be late.
_RENEWAL = 0.125
# What a node takes in each list of a message, and the largest value that it lends.
_MAX_KEYS_AT_ONCE, _MAX_LENT_BYTES = 256, 256 << 10
# Keys that wait to be borrowed. One that finds no room is borrowed after its next miss.
_MAX_WANTED = 4 * _MAX_KEYS_AT_ONCE
# Pause before the same node is asked again, in seconds: it may refuse near caches for good.
_PAUSE = 1.0


@dataclass(frozen=True)
class NearCacheStats:
    """What a near cache did, and has."""

    hits: int = 0
    """Reads that it answered so far."""
    misses: int = 0
    """Reads that went to a node so far."""
    keys: int = 0
    bytes: int = 0
    """Memory that the keys take, about."""


class NearCache:
    """Borrows from whichever node the client's reads go to.

    A node that falls silent renews no lease: reads miss, and find another.
    """

    def __init__(self, nodes: Nodes, namespace: str, capacity: int) -> None:
        """Begin to ask for a lease."""
        self._nodes = nodes
        self._namespace = namespace
        self._capacity = capacity
        self._copies = Copies(capacity)
        self._wanted: set[bytes] = set()
        self._has_news = asyncio.Event()
        self._hits = self._misses = 0
        self._borrowing = asyncio.create_task(self._borrow())

    @property
    def stats(self) -> NearCacheStats:
        """What it did, and has."""
        return NearCacheStats(self._hits, self._misses, len(self._copies), self._copies.size)

    def hit(self, key: bytes) -> Copy | None:
        """What a key holds, if that is known here for sure. Any thread may ask."""
        self._nodes.check()
        copy = self._copies.hit(_now_ms(), key)
        if copy is not None:
            self._hits += 1
        return copy

    def missed(self, key: bytes, found: Entry | None) -> None:
        """The node has answered a read, and so has the key."""
        self._misses += 1
        is_small = cost(key, found) <= self._capacity and (found is None or len(found.value) <= _MAX_LENT_BYTES)
        if is_small and len(self._wanted) < _MAX_WANTED:
            self._wanted.add(key)
            self._has_news.set()

    def abandon(self) -> None:
        """Stop, because nobody can read it any more. This may run in any thread."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._borrowing.get_loop().call_soon_threadsafe(self._borrowing.cancel)

    async def close(self) -> None:
        """Drop all copies, and end the stream."""
        self._borrowing.cancel()
        await asyncio.wait([self._borrowing])

    async def _borrow(self) -> None:
        while True:
            address = self._nodes.candidates()[0]
            stream = asyncio.create_task(self._borrow_from(address))
            try:
                while not stream.done() and self._nodes.candidates()[0] == address:
                    await asyncio.wait([stream], timeout=_RENEWAL)
            finally:
                stream.cancel()
                await asyncio.wait([stream])

    async def _borrow_from(self, address: str) -> None:
        copies = self._copies = Copies(self._capacity)
        try:
            async with contextlib.aclosing(
                self._nodes.stream(address, CACHE.Borrow, self._requests(copies))
            ) as answers:
                try:
                    async for answer in answers:
                        copies.apply(answer)
                        if copies.returns:
                            self._has_news.set()
                finally:
                    copies.end()
        except LockstepError as error:
            _log.debug("%s: the stream of a near cache ended: %s", address, error)
        await asyncio.sleep(_PAUSE)

    async def _requests(self, copies: Copies) -> AsyncGenerator[Any]:
        """Each is made when the stream can take it, so nothing piles up behind a slow node."""
        yield cache.BorrowRequest(namespace=self._namespace, renew_at_ms=_now_ms())
        renew_at = clock.now() + _RENEWAL
        read: list[bytes] = []
        while not copies.has_ended:
            request = cache.BorrowRequest()
            if clock.now() >= renew_at:
                request.renew_at_ms, renew_at = _now_ms(), clock.now() + _RENEWAL
                read = read or copies.take_reads()
            for _ in range(min(len(copies.returns), _MAX_KEYS_AT_ONCE)):
                key, number = copies.returns.popleft()
                request.returned.add(key=key, number=number)
            request.keys.extend(self._wanted.pop() for _ in range(min(len(self._wanted), _MAX_KEYS_AT_ONCE)))
            request.read.extend(read[-_MAX_KEYS_AT_ONCE:])
            del read[-_MAX_KEYS_AT_ONCE:]
            if request.ByteSize():
                yield request
                continue
            self._has_news.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(renew_at - clock.now()):
                    await self._has_news.wait()


def _now_ms() -> int:
    return int(clock.now() * 1000)
