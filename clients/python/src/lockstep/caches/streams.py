"""The streams on which a busy client sends its reads and writes, many in one message.

A call of its own costs gRPC several times what a message on a stream does. A stream carries only the first attempt of a
call. Whatever does not simply succeed is handed to `Call`, which repeats it in calls of its own.

Invariants: no operation is failed for another's fault; a write whose stream breaks is in doubt; an operation that its
caller has given up ends with its stream, as soon as no other caller waits there.
"""

import asyncio
import contextlib
import math
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from itertools import count
from typing import Any

import grpc

from lockstep.connection import clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, Method, cache
from lockstep.errors import LockstepError, RefusedError, UnreachableError, refusal

__all__ = ["Pending", "Streams"]

# A client is busy if its calls are less than this apart, in seconds. It is also the pause after a failure.
_BUSY = 1.0
# A stream without a call for so many seconds is closed, before a proxy does that in the middle of a write.
_IDLE = 5.0
# Operations in one message. That many values of the default maximum, 1 MiB, fit in the largest answer.
_MAX_BATCH = 30
# gRPC takes two turns of the event loop for each message of a stream, but serves separate calls side by side. So beyond
# these numbers of open operations and of unsent messages, and for large values, separate calls are answered sooner.
_MAX_OPEN, _MAX_UNSENT, _MAX_BYTES = 256, 16, 32 << 10
# How often the timer fires within a call's limit, or within `_IDLE` if that is shorter. A slow operation goes back to
# its caller within two periods, which is before the next node has to be asked.
_LOOKS = 10
# Ten times the rate at which two quartz clocks drift apart.
_DRIFT = 0.001
_KINDS = {getattr(CACHE, name).path: name.lower() for name in ("Get", "Put", "Delete", "Increment", "Touch")}


@dataclass(eq=False, slots=True)
class Pending:
    """One operation on a stream. `with` it, the stream learns when its caller has gone."""

    stream: _Stream
    method: Method
    request: Any
    began: float
    changed: asyncio.Future[None]
    """Resolves when it has an answer or an error, or has taken so long that another attempt may be due."""
    answer: Any = None
    error: LockstepError | None = None

    def __enter__(self) -> None:
        """Wait for it in a block."""

    def __exit__(self, *_: object) -> None:
        """Give it up, unless it has ended."""
        self.stream.forget(self)

    @property
    def is_skipped(self) -> bool:
        """True if it was not carried out, for a reason that may not hold for a call of its own."""
        return isinstance(self.error, UnreachableError)

    async def outcome(self) -> Any:
        """Wait for the answer, however long it takes."""
        while self.answer is None:
            if self.error is not None:
                raise self.error
            self.changed = asyncio.get_running_loop().create_future()
            await self.changed
        return self.answer

    def wake(self) -> None:
        """Let its caller look at it."""
        if not self.changed.done():
            self.changed.set_result(None)


class Streams:
    """Those of one client: at most one to each node takes new operations."""

    def __init__(self, nodes: Nodes) -> None:
        """Open none yet."""
        self.nodes = nodes
        self.current: dict[str, _Stream] = {}
        self.failed_at = -math.inf
        self._missed_at = -math.inf
        self._tasks: set[asyncio.Task[None]] = set()

    def submit(self, address: str, method: Method, request: Any, limit: float) -> Pending | None:
        """Send an operation within `limit` seconds, which is the same for all. None if it needs a call of its own."""
        self.nodes.check_loop()
        if (stream := self.current.get(address)) is not None:
            return stream.submit(method, request)
        now = clock.now()
        before, self._missed_at = self._missed_at, now
        if self.failed_at + _BUSY < now < before + _BUSY and (connection := self.nodes.connection(address)):
            stream = self.current[address] = _Stream(self, address, connection, limit)
            self._tasks.add(stream.task)
            stream.task.add_done_callback(self._tasks.discard)
        return None

    async def close(self) -> None:
        """End all. Only once the client's connections are closed, so that no other is opened."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)


class _Stream:
    """One `ExecuteStream`. It takes operations from when its node has accepted it until it is retired."""

    def __init__(self, streams: Streams, address: str, connection: object, limit: float) -> None:
        self._streams = streams
        self._nodes = streams.nodes
        self._address = address
        self._connection = connection
        self._limit = limit
        self._loop = asyncio.get_running_loop()
        self._is_accepted = self._is_retired = False
        self._open: set[Pending] = set()
        self._unsent: dict[tuple[str, bool], list[Pending]] = {}
        """Reads and writes travel apart: they need different rights, and a read would wait for the writes."""
        self._has_news = asyncio.Event()
        self._sent: dict[int, dict[int, Pending]] = {}
        """By the request's id, and the index in it."""
        self._cause = "the node has ended it"
        self._used = clock.now()
        self._node_time = self._heard = 0.0
        self._period = min(limit, _IDLE) / _LOOKS
        self._timer = self._loop.call_later(self._period, self._look)
        self.task = asyncio.create_task(self._run())
        self.task.add_done_callback(self._ended)

    def submit(self, method: Method, request: Any) -> Pending | None:
        if not self._is_accepted or len(self._open) >= _MAX_OPEN or request.ByteSize() > _MAX_BYTES:
            return None
        group = (request.namespace, method.only_reads)
        if (batch := self._unsent.get(group)) is None:
            if len(self._unsent) >= _MAX_UNSENT:
                return None
            batch = self._unsent[group] = []
        self._used = clock.now()
        pending = Pending(self, method, request, self._used, self._loop.create_future())
        batch.append(pending)
        self._open.add(pending)
        self._has_news.set()
        return pending

    def forget(self, pending: Pending) -> None:
        """A node gives up an operation only with its stream. That also frees what a silent node has left here."""
        if pending in self._open:
            self._open.remove(pending)
            self._retire()
        elif self._is_retired and not self._open:
            self.task.cancel()

    def _retire(self) -> None:
        """Take no more operations, and end once those that were sent are answered or given up."""
        if not self._is_retired:
            self._is_retired = True
            self._has_news.set()
            del self._streams.current[self._address]
            unsent, self._unsent = self._unsent, {}
            for batch in unsent.values():
                self._skip(batch, "its stream was closed first")
        if not self._open:
            self.task.cancel()

    def _skip(self, batch: list[Pending], why: object) -> None:
        for pending in batch:
            self._conclude(pending, error=UnreachableError(f"{self._address}: not carried out: {why}"))

    def _conclude(self, pending: Pending, answer: Any = None, error: LockstepError | None = None) -> None:
        self._open.discard(pending)
        pending.answer, pending.error = answer, error
        pending.wake()

    def _look(self) -> None:
        """Hand slow operations back to their callers, and close an idle stream. One timer serves all operations."""
        self._timer = self._loop.call_later(self._period, self._look)
        now = clock.now()
        for pending in self._open:
            if now - pending.began >= self._period:
                pending.wake()
        if now - self._used >= _IDLE:
            self._retire()

    async def _run(self) -> None:
        async def accepted() -> None:
            self._is_accepted, self._heard = True, clock.now()

        answers = self._nodes.stream(self._address, CACHE.ExecuteStream, self._requests(), accepted)
        try:
            async with contextlib.aclosing(answers):
                async for answer in answers:
                    self._receive(answer)
        except LockstepError as error:
            self._cause = str(error)
        if not self._is_retired:
            self._streams.failed_at = clock.now()

    def _ended(self, _: object) -> None:
        self._timer.cancel()
        self._retire()
        # The stream's error says nothing about its open operations: they are in doubt, and are repeated.
        for pending in list(self._open):
            error = RefusedError(f"the stream has ended: {self._cause}", code=grpc.StatusCode.UNAVAILABLE)
            self._conclude(pending, error=error)

    async def _requests(self) -> AsyncGenerator[Any]:
        """Each is made when the stream can take it: batches grow with the load, and a lone call waits for nobody."""
        for request_id in count(1):
            while not self._unsent:
                if self._is_retired:
                    return
                self._has_news.clear()
                await self._has_news.wait()
            # A new token counts at once. And what is not sent on a broken connection is not in doubt.
            if self._nodes.connection(self._address) != self._connection:
                self._retire()
                continue
            group = next(iter(self._unsent))
            waiting = self._unsent.pop(group)
            if len(waiting) > _MAX_BATCH:
                self._unsent[group] = waiting[_MAX_BATCH:]
            yield self._request(request_id, group[0], waiting[:_MAX_BATCH])

    def _request(self, request_id: int, namespace: str, batch: list[Pending]) -> Any:
        now = clock.now()
        message = cache.ExecuteStreamRequest(
            request_id=request_id, sent_ms=int(self._time_at_node(now) * 1000), allow_parts=True
        )
        message.execute.namespace = namespace
        add = message.execute.operations.add
        for pending in batch:
            if pending.method.only_reads:
                add(key=pending.request.key).get.SetInParent()
                continue
            # A write's request has the fields of its kind of operation, beside these four.
            fields = {field.name: value for field, value in pending.request.ListFields() if field.name != "namespace"}
            operation = add(
                key=fields.pop("key", b""),
                identity=fields.pop("identity"),
                fence=fields.pop("fence", None),
                **{_KINDS[pending.method.path]: fields},
            )
            operation.identity.patience_ms = max(1, round((pending.began + self._limit - now) * 1000))
        self._sent[request_id] = dict(enumerate(batch))
        return message

    def _time_at_node(self, now: float) -> float:
        """Never ahead of the node's clock, so a node that was stopped sees how old the writes are that it finds."""
        return self._node_time + (now - self._heard) * (1 - _DRIFT)

    def _receive(self, message: Any) -> None:
        now = clock.now()
        self._node_time, self._heard = max(self._time_at_node(now), message.now_ms / 1000), now
        batch = self._sent[message.request_id]
        if message.HasField("failure"):
            self._refuse(list(self._sent.pop(message.request_id).values()), message.failure)
            return
        results = message.executed.results
        for index, result in zip(message.indexes or range(len(results)), results, strict=True):
            pending = batch.pop(index)
            if result.HasField("failure"):
                self._conclude(pending, error=refusal(result.failure))
            else:
                self._conclude(pending, getattr(result, _KINDS[pending.method.path]))
        if not batch:
            del self._sent[message.request_id]

    def _refuse(self, batch: list[Pending], failure: Any) -> None:
        """Nothing of a request was carried out. If one operation may be to blame, each goes alone for its own error."""
        if not refusal(failure).is_transient:
            self._skip(batch, failure.message)
            return
        for pending in batch:
            self._conclude(pending, error=refusal(failure))
