"""Sending messages.

Invariants: a message is stored once, however often it is sent; messages are stored in the order in which they were
given, also if some have to wait for room; what waits is bounded. A failure that no caller waits for is logged.

One request is under way at a time, and the next one fills meanwhile: batches grow with the load, and a lone message
waits for nobody.
"""

import asyncio
import atexit
import contextlib
import functools
import os
import sys
import weakref
from types import TracebackType
from typing import Any, Self

from lockstep import background
from lockstep.connection import backoff, clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import QUEUES, Method, queue
from lockstep.errors import LockstepError, UnknownOutcomeError
from lockstep.queues.message import Message, to_wire
from lockstep.queues.outbox import Outbox, Published

__all__ = ["Producer"]

# Several full requests, so that the next one is always ready.
_ROOM_BYTES = 16 << 20
# Failures in a row at one node before another is tried: this one may be cut off from the others.
_FAILURES_BEFORE_DETOUR = 3
# How long a node may take to free the place of a producer that has ended, in seconds.
_LEAVE_LIMIT = 2.0

# The last requests of producers that were dropped: the loop itself keeps no task alive.
_leaving: set[asyncio.Task[None]] = set()
# Those of this process, for its exit.
_producers: weakref.WeakSet[Producer] = weakref.WeakSet()


class Producer:
    """Sends messages to one queue or topic."""

    def __init__(self, nodes: Nodes, queue_name: str, *, is_topic: bool = False) -> None:
        """Begin with nothing to send."""
        self._nodes = nodes
        self._outbox = Outbox(queue_name, is_topic=is_topic)
        self._location = None if is_topic else queue.LocateQueueRequest(queue=queue_name, for_producer=True)
        """What is yet to be asked."""
        self._shard: int | None = None
        """Of its messages without a key, where known."""
        self._has_room = asyncio.Event()
        self._turn = asyncio.Lock()
        self._sending: asyncio.Task[None] | None = None
        self._is_closed = False
        self._loop = asyncio.get_running_loop()
        self._is_blocking = background.is_loop_thread()
        self._waiting = 0
        """Messages that wait for room."""
        self._deferred: set[asyncio.Task[Any] | None] = set()
        """Tasks of `_send_unawaited` that have not begun. No later message may overtake theirs."""
        _watch_exit()
        _producers.add(self)

    async def send(self, message: Message | bytes | str) -> asyncio.Future[Published]:
        """Give a message to the producer once there is room, and return what resolves when it is stored.

        For throughput, send many before you look at what became of them. Failures are logged too.
        """
        return await self._put(message, is_awaited=False)

    async def _put(self, message: Message | bytes | str, *, is_awaited: bool) -> asyncio.Future[Published]:
        if self._is_closed:
            raise LockstepError("the producer is closed")
        self._nodes.check()
        self._nodes.check_loop()
        wire = to_wire(message)
        if self._may_put:
            return self._put_now(wire, is_awaited=is_awaited)
        self._waiting += 1
        try:
            async with self._turn:  # fair: first come, first served
                while self._outbox.size >= _ROOM_BYTES:
                    self._has_room.clear()
                    await self._has_room.wait()
                return self._put_now(wire, is_awaited=is_awaited)
        finally:
            self._waiting -= 1

    def _send_unawaited(self, message: Message | bytes) -> asyncio.Future[Published]:
        """As `send`, for the blocking client: it has ruled out a fork, and does not wait to hear of a bad message."""
        if self._may_put and not self._deferred and not self._is_closed:
            try:
                wire = to_wire(message)
            except Exception:
                pass  # the task meets the same error, and reports it
            else:
                return self._put_now(wire, is_awaited=False)
        task = asyncio.create_task(self._send_deferred(message))
        self._deferred.add(task)
        task.add_done_callback(self._deferred.discard)
        return task

    async def _send_deferred(self, message: Message | bytes) -> Published:
        self._deferred.discard(asyncio.current_task())
        try:
            answer = await self.send(message)
        except Exception as error:
            self._outbox.log.failed(error)
            self._outbox.log.write_soon()
            raise
        return await answer

    @property
    def _may_put(self) -> bool:
        """True if there is room, and no earlier message waits for it."""
        return not self._waiting and self._outbox.size < _ROOM_BYTES

    def _put_now(self, wire: Any, *, is_awaited: bool) -> asyncio.Future[Published]:
        answer = self._outbox.put(wire, is_awaited=is_awaited)
        if self._sending is None or self._sending.done():
            self._sending = asyncio.create_task(self._send_all())
            self._sending.add_done_callback(self._stopped)
        return answer

    async def publish(self, message: Message | bytes | str) -> Published:
        """Send a message, and wait until it is stored."""
        return await (await self._put(message, is_awaited=True))

    async def flush(self) -> None:
        """Wait until everything that was sent before is answered; what `send` returned says how."""
        async with self._turn:
            answers = self._outbox.answers()
        if answers:
            await asyncio.wait(answers)
        self._outbox.log.write()

    async def close(self) -> None:
        """Take no more messages, wait until all are answered, and free the producer's place in the queue."""
        self._is_closed = True
        await self.flush()
        # A message whose caller has stopped waiting is sent nevertheless.
        if not self._outbox and (farewell := self._outbox.farewell()) is not None:
            await _leave(self._nodes, self._outbox.service.CloseProducer, farewell)

    async def __aenter__(self) -> Self:
        """Use it for a block."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        await self.close()

    def __del__(self) -> None:
        """Free its place, unless that was done. This may run in any thread."""
        self._outbox.log.write()
        if not self._outbox and (farewell := self._outbox.farewell()) is not None:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(_leave_later, self._nodes, self._outbox.service.CloseProducer, farewell)

    def _stopped(self, sending: asyncio.Task[None]) -> None:
        if sending.cancelled():
            self._log_unconfirmed("the event loop ended first; close the producer or its client before")

    def _log_unconfirmed(self, why: str) -> None:
        _producers.discard(self)
        self._outbox.log.write()
        self._outbox.log.failed(f"they may not be stored, because {why}", len(self._outbox) + self._waiting)
        self._outbox.log.write()

    async def _locate(self) -> None:
        """Ask once for an id and a shard. Without an answer, any id and any node do."""
        request, self._location = self._location, None
        if request is not None:
            with contextlib.suppress(LockstepError):
                found = await self._nodes.advice(self._nodes.candidates()[0], QUEUES.LocateQueue, request)
                if found is not None:
                    self._outbox.rename(found.producer_id)
                    self._shard = found.shard

    async def _send_all(self) -> None:
        """Send until nothing is left."""
        await self._locate()
        failures = 0
        while True:
            self._outbox.expire()
            self._outbox.log.write_soon()
            self._has_room.set()
            if not self._outbox:
                return
            address = self._nodes.candidates()[0]
            request = self._outbox.request()
            try:
                if self._shard is not None:
                    address = self._nodes.leader(self._shard) or address
                pause = self._outbox.answered((await self._publish(address, request)).results)
            except LockstepError as error:
                pause = self._outbox.failed(error)
            if pause is None:
                failures = 0
                continue
            failures += 1
            if failures % _FAILURES_BEFORE_DETOUR == 0:
                self._nodes.suspect(address)
            await asyncio.sleep(max(pause, backoff.pause(failures)))

    async def _publish(self, address: str, request: Any) -> Any:
        """Ask one node. While no answer comes, ask others beside it, each after twice as long.

        A node that is gone is noticed by the connection, so the first one has a whole request timeout.
        """
        patience = self._nodes.request_timeout
        deadline = clock.now() + max(self._outbox.time_left, patience)
        with self._nodes.attempts(self._outbox.service.Publish, request) as attempts:
            attempts.begin(address, deadline - clock.now())
            while True:
                ended = await attempts.next_ended(patience if clock.now() + patience < deadline else None)
                if ended is None:
                    self._outbox.failed(UnknownOutcomeError(f"{address}: no answer"))
                    self._nodes.suspect(address)
                    address, patience = self._nodes.candidates()[0], 2 * patience
                    attempts.begin(address, deadline - clock.now())
                elif ended.error is None:
                    return ended.answer
                elif not attempts.open:
                    raise ended.error


@atexit.register
def _at_exit() -> None:
    """Flush the blocking client's producers. The loops of the others do not run any more."""
    producers = list(_producers)
    try:
        if running := [producer for producer in producers if producer._is_blocking]:
            background.wait_for(_flush_all(running))
    finally:
        for producer in producers:
            producer._log_unconfirmed("the process ended first; close the producer or its client before")


async def _flush_all(producers: list[Producer]) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(max(producer._nodes.request_timeout for producer in producers)):
            for producer in producers:
                await producer.flush()


@functools.cache
def _watch_exit() -> None:
    """The children of `multiprocessing` skip `atexit`, and have finalizers of their own."""
    if (util := sys.modules.get("multiprocessing.util")) and sys.modules["multiprocessing"].parent_process():
        util.Finalize(None, _at_exit, exitpriority=0)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_producers.clear)
    os.register_at_fork(after_in_child=_watch_exit.cache_clear)


async def _leave(nodes: Nodes, method: Method, farewell: Any) -> None:
    """Free the place of a producer. If that fails, the partitions free it once they need it."""
    with contextlib.suppress(LockstepError):
        await nodes.ask(nodes.candidates()[0], method, farewell, _LEAVE_LIMIT)


def _leave_later(nodes: Nodes, method: Method, farewell: Any) -> None:
    task = asyncio.create_task(_leave(nodes, method, farewell))
    _leaving.add(task)
    task.add_done_callback(_leaving.discard)
