"""Sessions: the leased identity that holds locks.

Invariant: a session counts as alive only while the cluster cannot have given it up, by this process's clock (see
`lease`). It speaks with one node at a time over a stream, and goes to another one as soon as that fails or falls
silent; nothing is lost by that, because what has no answer is sent again.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from typing import Any

import grpc

from lockstep.connection import backoff, clock
from lockstep.connection.link import Link, Priority, keep_linked
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import LOCKS, SESSIONS, Method, lock, sessions
from lockstep.errors import RefusedError, SessionLostError, UnreachableError, cluster_full, in_doubt, refusal
from lockstep.locks.keeper import Keeper
from lockstep.locks.lane import answers_in_lane
from lockstep.locks.lease import Lease
from lockstep.locks.operations import Operation, Operations

__all__ = ["SessionCore"]

_log = logging.getLogger("lockstep")

# Half of the 4,096 unanswered requests that a node accepts on one stream.
_MAX_IN_FLIGHT = 2_000
# Beside those acquisitions: so many waits of callers that hold a lock, and so many operations that never wait. With one
# bound for all, waiters could keep the holder that they wait for from going on, or from releasing.
_RESERVED = 500
# Failures in a row of an operation at one node before another is tried: an election often gives the same node back.
_FAILURES_BEFORE_DETOUR = 3
# Far above every valid operation. A node ends the whole stream, and with it the session, for a message over 1 MiB.
_MAX_OPERATION_BYTES = 512 << 10
_CLOSED = "it was closed"


class SessionCore:
    """A session without its public face."""

    def __init__(
        self, nodes: Nodes, session_id: int, secret: bytes, ttl: float, opened: float, *, batches: bool
    ) -> None:
        """Keep a session alive that was just opened. One that `batches` sends concurrent requests in one message."""
        self.id = session_id
        self._secret = secret
        self.nodes = nodes
        self._lease = Lease(ttl, opened)
        self._operations = Operations()
        self._full: UnreachableError | None = None
        """Set while the cluster refuses operations for lack of room."""
        self._room = asyncio.Semaphore(_MAX_IN_FLIGHT)
        self._nested_room, self._release_room = asyncio.Semaphore(_RESERVED), asyncio.Semaphore(_RESERVED)
        self._link: Link | None = None
        self._was_attached = False
        self._batches = batches
        keep_alive = sessions.KeepAliveRequest(session_id=session_id, session_secret=secret)
        self._keeper = Keeper(nodes, self._lease, keep_alive)
        self._loss: str | None = None
        """Why the session is over."""
        self._lost = asyncio.Event()
        self.blocks: set[asyncio.Timeout] = set()
        """What is ended when the session is over."""
        self._background: set[asyncio.Task[Any]] = set()
        self._tasks = [
            asyncio.create_task(self._until_refused(lambda: keep_linked(nodes, self._serve))),
            asyncio.create_task(self._until_refused(self._keeper.run)),
            asyncio.create_task(self._expire()),
        ]

    @property
    def loss(self) -> SessionLostError | None:
        """Why the session is over, if it is: by the clock, whether or not any task has had a chance to run."""
        words = self._loss
        if words is None and clock.now() >= self._lease.ends:
            words = self._silence
        return None if words is None else SessionLostError(f"the session is lost: {words}")

    async def wait_lost(self, timeout: float | None) -> bool:
        """Wait until the session is over. False if it still lives after `timeout`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._lost.wait()
        return self.loss is not None

    async def acquire(self, request: Any, patience: float | None, *, is_nested: bool = False) -> Any:
        """Acquire something, and return the grants. Whoever goes before they come holds nothing.

        `patience` is how long they are awaited; None: as long as the session lives.
        """
        try:
            async with asyncio.timeout(patience):
                return await self.carry_out("acquire", request, is_nested=is_nested)
        except TimeoutError as error:
            if isinstance(error, RefusedError):
                raise
            gave_up = self._full or UnreachableError(f"no answer within {patience:g} s: gave up")
            raise in_doubt(gave_up, "the request may have been granted, and is withdrawn in the background") from None

    async def call(self, method: Method, **fields: Any) -> Any:
        """Make a request that needs no serial, because repeating it is harmless."""
        request = method.request(session_id=self.id, session_secret=self._secret, **fields)
        try:
            return await self.nodes.call(method, request)
        except RefusedError as error:
            if error.ends_session:
                self._lose(str(error))
            raise self.loss or error from None

    def start(self, kind: str, request: Any) -> asyncio.Task[Any]:
        """Carry out an operation, whether or not anybody waits for it."""
        return self.spawn(self.carry_out(kind, request))

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run something to its end, whether or not anybody waits for it."""
        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._ended)
        return task

    async def close(self) -> None:
        """End the session, and release everything that it holds."""
        was_lost = self.loss is not None
        self._lose(_CLOSED)
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if was_lost:
            return
        request = sessions.CloseSessionRequest(session_id=self.id, session_secret=self._secret, at_once=True)
        try:
            await self.nodes.call(SESSIONS.CloseSession, request)
        except RefusedError as error:
            # A close that had to be repeated finds what it did before.
            if not error.ends_session:
                raise
        except UnreachableError as error:
            _log.warning("session %016x ends with its TTL: %s", self.id, error)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._background.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.debug("session %016x: %s", self.id, error)

    async def carry_out(
        self, kind: str, request: Any, given_up: asyncio.Event | None = None, *, is_nested: bool = False
    ) -> Any:
        """Carry out an operation. Once `given_up` is set, the cluster is asked to end its wait."""
        self.nodes.check_loop()
        if (size := request.ByteSize()) > _MAX_OPERATION_BYTES:
            words = f"a request of {size:,} bytes is too large: shorten its names, its owner or its value"
            raise RefusedError(words, reason="INVALID_ARGUMENT", code=grpc.StatusCode.INVALID_ARGUMENT)
        room = self._room if kind == "acquire" else self._release_room
        if is_nested or kind == "upgrade":
            room = self._nested_room
        await room.acquire()
        if (loss := self.loss) is not None:
            room.release()
            raise loss
        operation = self._operations.add(kind, request)
        operation.room = room
        self._send(operation)
        if given_up is not None:
            self.spawn(self._cancel(operation, given_up))
        answer = operation.answer
        try:
            result = await answer
        except asyncio.CancelledError:
            if answer.done() and not answer.cancelled() and answer.exception() is None:
                self.give_back(answer.result())
            elif operation in self._operations and kind == "acquire":
                self._abandon(operation)
            raise
        # The answer may have waited for this task to run.
        if (loss := self.loss) is not None:
            raise loss
        return result

    async def _cancel(self, operation: Operation, given_up: asyncio.Event) -> None:
        """Ask again and again: a cancellation can overtake its operation, or get lost with a leader."""
        await given_up.wait()
        times = 0
        while operation in self._operations:
            if self._link is not None:
                self._link.send(
                    lock.SessionRequest(cancel=lock.CancelOperation(serial=operation.serial)), Priority.URGENT
                )
            times += 1
            await asyncio.sleep(backoff.pause(times))

    def give_back(self, result: Any) -> None:
        """Release what was granted to a caller that has gone."""
        for grant in getattr(result, "grants", ()):
            if grant.holds:
                self.start("release", lock.ReleaseOperation(name=grant.name, token=grant.token))

    def _abandon(self, operation: Operation) -> None:
        if not operation.times_sent:
            self._finish(operation)
            return
        operation.is_abandoned = True
        self._send(operation)

    def _send(self, operation: Operation) -> None:
        """Send an operation, if there is a stream; else the next stream begins with it."""
        if self._link is not None and operation in self._operations:
            # What gives something back, or belongs to a holder, goes before the requests for more.
            asks_for_more = operation.kind == "acquire" and not operation.is_abandoned
            priority = Priority.NORMAL if asks_for_more else Priority.URGENT
            self._link.send(
                lambda: self._operations.message(operation) if operation in self._operations else None, priority
            )

    def _finish(self, operation: Operation) -> None:
        if operation in self._operations:
            self._operations.remove(operation)
            if operation.room is not None:
                operation.room.release()

    def _lose(self, loss: str) -> None:
        if self._loss is not None:
            return
        self._loss = loss
        self._lost.set()
        if loss != _CLOSED:
            _log.warning("session %016x is lost: %s", self.id, loss)
        for block in self.blocks:
            if not block.expired():
                block.reschedule(0)
        for operation in self._operations:
            self._finish(operation)
            if not operation.answer.done():
                operation.answer.set_exception(SessionLostError(f"the session is lost: {loss}"))
                operation.answer.exception()  # whoever does not wait any more need not know
        for task in self._tasks:
            if task is not asyncio.current_task():
                task.cancel()

    async def _expire(self) -> None:
        while (left := self._lease.ends - clock.now()) > 0:  # noqa: ASYNC110 - each keep-alive moves the end
            await asyncio.sleep(left)
        self._lose(self._silence)

    @property
    def _silence(self) -> str:
        cause = self.nodes.outage.cause
        return f"no keep-alive was confirmed within {self._lease.ttl:g} s{cause and f' ({cause})'}"

    async def _until_refused(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except RefusedError as error:
            self._lose(str(error))

    async def _serve(self, link: Link) -> bool:
        """Serve the session over one node until that fails. True if the session is over."""
        attach = lock.AttachStream(session_id=self.id, session_secret=self._secret, resume=self._was_attached)
        link.send(lock.SessionRequest(attach=attach), Priority.FIRST)
        self._was_attached = True
        self._keeper.use(link)
        self._link = link
        try:
            for operation in self._operations:
                self._send(operation)
            async with self._open(link) as answers:
                async for answer in answers:
                    self._receive(link, answer)
                    if self._loss is not None:
                        return True
        except RefusedError as error:
            self._batches &= error.reason != "LIMIT_EXCEEDED"
            raise
        finally:
            self._keeper.use(None)
            self._link = None
        return False

    def _open(self, link: Link) -> contextlib.AbstractAsyncContextManager[AsyncGenerator[Any]]:
        if self._batches:
            return contextlib.aclosing(answers_in_lane(link, self.nodes.outage))
        return link.open(LOCKS.Session)

    def _receive(self, link: Link, message: Any) -> None:
        """Take a message of the node. One that comes too late, as after a pause of the process, revives nothing."""
        if self.loss is not None:
            return
        self._keeper.hear(link, message)
        kind = message.WhichOneof("response")
        if kind == "ended":
            self._lose(f"{message.ended.message} ({message.ended.reason})")
        elif kind == "result":
            operation = self._operations.get(message.result.serial)
            if operation is not None and not operation.is_abandoned:
                self._conclude(link, operation, message.result)
        elif kind == "abandoned":
            operation = self._operations.get(message.abandoned.serial)
            if operation is not None and operation.is_abandoned:
                self._conclude(link, operation, message.abandoned)

    def _conclude(self, link: Link, operation: Operation, result: Any) -> None:
        """Take the answer to an operation: it is final, or the operation is sent again."""
        if result.HasField("error"):
            error = refusal(result.error)
            if error.ends_session:
                self._lose(str(error))
            elif error.is_transient:
                self._retry(link, operation, error)
            else:
                self._finish(operation)
                # A node checks the right before it looks up the answer to an earlier attempt.
                is_in_doubt = error.reason == "PERMISSION_DENIED" and operation.times_sent > 1
                if not operation.answer.done():
                    operation.answer.set_exception(in_doubt(error) if is_in_doubt else error)
            return
        self._finish(operation)
        if operation.kind == "acquire":
            self._full = None
        if not operation.answer.done():
            operation.answer.set_result(getattr(result, result.WhichOneof("result")))
        elif operation.kind == "acquire" and not operation.is_abandoned:
            # Its caller was cancelled, and has not run since.
            self.give_back(result.granted)

    def _retry(self, link: Link, operation: Operation, error: RefusedError) -> None:
        operation.failures += 1
        self._full = cluster_full(error)
        is_lost = error.reason in ("NO_LEADER", "UNKNOWN_OUTCOME") and operation.failures % _FAILURES_BEFORE_DETOUR == 0
        if is_lost or error.reason == "SHUTTING_DOWN":
            # It may be cut off from the others, or is about to stop.
            link.leave()
            return
        pause = max(backoff.pause(operation.failures), error.retry_after)
        asyncio.get_running_loop().call_later(pause, self._send_again, link, operation)

    def _send_again(self, link: Link, operation: Operation) -> None:
        """Repeat an operation, unless another stream has begun with it."""
        if self._link is link:
            self._send(operation)
