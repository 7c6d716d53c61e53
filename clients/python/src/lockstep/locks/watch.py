"""Following who holds locks.

Invariant: a watch moves to another node without missing a change, or says that it missed some. A slow reader slows the
node's stream down instead of filling the memory.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import aclosing
from types import TracebackType
from typing import Self

from lockstep.connection import backoff
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import LOCKS, lock
from lockstep.errors import RefusedError
from lockstep.events import Began, Change, Current, Event, Interrupted, OtherCluster, Position, Resumed
from lockstep.locks.progress import Progress

__all__ = ["Watch"]

# Events that wait for the reader: enough to keep the stream busy.
_MAX_UNREAD = 256


class Watch:
    """The holders of locks, and then every change of them: iterate over it. `lockstep.events` has what it reports."""

    def __init__(self, nodes: Nodes, target: Mapping[str, str], after: Sequence[Position]) -> None:
        """Begin to watch."""
        self._nodes = nodes
        self._target = target
        self._progress = Progress(after)
        self._read = {position.shard: position for position in after}
        self._failures = 0
        self._is_interrupted = False
        self._room = asyncio.Semaphore(_MAX_UNREAD)
        self._unread: asyncio.Queue[Event | Position | None] = asyncio.Queue()  # bounded by the room
        self._following = asyncio.create_task(self._follow())
        self._following.add_done_callback(lambda _: self._unread.put_nowait(None))

    @property
    def positions(self) -> list[Position]:
        """How far you have read: another watch can go on `after` these."""
        return list(self._read.values())

    def __aiter__(self) -> Self:
        """Take one event after another, until the watch is closed."""
        return self

    async def __anext__(self) -> Event:
        """Wait for an event. Nothing is missed if the wait is cancelled."""
        while (step := await self._unread.get()) is not None:
            self._room.release()
            match step:
                case (Position() as position) | Current(position):
                    self._read[position.shard] = position
                case Change(shard=shard, revision=revision) if shard in self._read:
                    self._read[shard] = self._read[shard]._replace(revision=revision)
                case Began(shard):
                    self._read.pop(shard, None)
                case OtherCluster():
                    self._read.clear()
            if not isinstance(step, Position):
                return step
        self._unread.put_nowait(None)  # for the next call
        if not self._following.cancelled():
            self._following.result()
        raise StopAsyncIteration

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

    async def _follow(self) -> None:
        while True:
            address, cause, pause = self._nodes.candidates()[0], "it ended the watch", 0.0
            try:
                await self._hear(address)
            except RefusedError as error:
                if error.reason == "WATCH_COMPACTED":
                    self._progress.lose(int(error.metadata["shard"]) if "shard" in error.metadata else None)
                    await asyncio.sleep(backoff.pause(1))
                    continue
                if not error.is_transient:
                    raise
                cause, pause = str(error), error.retry_after
            self._nodes.suspect(address)
            self._failures += 1
            if self._failures > len(self._nodes.candidates()) and not self._is_interrupted:
                self._is_interrupted = True
                await self._tell(Interrupted(f"{address}: {cause}"))
            await asyncio.sleep(max(pause, backoff.pause(self._failures)))

    async def _hear(self, address: str) -> None:
        request = lock.WatchRequest(**self._target)
        for at in self._progress.resume():
            request.after.add(cluster_id=at.cluster, shard=at.shard, revision=at.revision)
        async with aclosing(self._nodes.stream(address, LOCKS.Watch, request, self._resume)) as messages:
            async for message in messages:
                self._failures = 0
                await self._resume()
                for step in self._progress.take(message):
                    await self._tell(step)

    async def _resume(self) -> None:
        if self._is_interrupted:
            self._is_interrupted = False
            await self._tell(Resumed())

    async def _tell(self, step: Event | Position) -> None:
        await self._room.acquire()
        self._unread.put_nowait(step)
