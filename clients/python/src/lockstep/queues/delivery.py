"""A message that a consumer has.

Invariants: it is settled once: by its consumer, or, if that drops it, by giving it back. A block begins only while it
is leased and not settled.
"""

import asyncio
import contextlib
import logging
import traceback
from datetime import timedelta
from types import TracebackType
from typing import Any, Self

from lockstep import traces
from lockstep.arguments import millis, text
from lockstep.blocks import Blocks
from lockstep.connection.wire import queue
from lockstep.errors import LeaseLostError, UnknownOutcomeError
from lockstep.queues.dead_letter import Origin
from lockstep.queues.leases import Lease, Leases
from lockstep.queues.message import MAX_SPAN, Message, to_wire

__all__ = ["FAILURES", "Delivery", "error_text"]

_log = logging.getLogger("lockstep")

# How much of an error text a message keeps.
_MAX_ERROR_BYTES = 1_024
# What fails a try. Cancellation and Ctrl-C come from outside, and say nothing of the message.
FAILURES = (Exception, SystemExit)


class Delivery:
    """A message, and the lease on it, which is extended while this object lives, up to the queue's `attempt_timeout`.

    A block `async with delivery` acknowledges it, or has it tried again after an exception. The block is cancelled if
    the lease is lost, and ends with `LeaseLostError`.
    """

    def __init__(self, leases: Leases, lease: Lease, delivery: Any, queue_name: str) -> None:
        """Take over what came."""
        self._queue_name = queue_name
        self._leases = leases
        self._lease = lease
        self._loop = asyncio.get_running_loop()
        self._blocks: Blocks
        self._allow_block()
        self._follow_up: Any = None
        self._span: traces.Processing | None = None
        self._span_depth = 0
        """The open blocks and handlers, which share one span."""
        self.message = Message.from_wire(delivery.message)
        self.partition: int = delivery.partition
        self.sequence: int = delivery.sequence
        """Its place in the partition."""
        self.attempts: int = delivery.attempts
        """How often it was tried before."""
        self.age: float = delivery.age_ms / 1000
        """How long ago it was published, in seconds, as of its delivery."""
        self.origin = Origin.of(delivery)
        """In a dead-letter queue: where it was given up, and why."""

    @property
    def data(self) -> bytes:
        """What the message says."""
        return self.message.data if isinstance(self.message.data, bytes) else self.message.data.encode()

    @property
    def is_leased(self) -> bool:
        """False if another consumer may have the message by now."""
        return self._lease.is_held

    def set_follow_up(self, queue_name: str, message: Message | bytes | str) -> None:
        """Have the acknowledgement publish a message to a queue: exactly once, however often this one is delivered.

        Nothing is published unless the try succeeds, and a second call replaces the first. It needs the right to
        publish to that queue. If the cluster refuses the follow-up, the try fails with that error.
        """
        if self._lease.verdict is not None:
            raise LeaseLostError("the lease of the message was over, or it was settled before", reason="LEASE_LOST")
        follow_up = queue.FollowUp(queue=text("queue_name", queue_name), message=to_wire(message))
        traces.hand_on(follow_up.message)
        self._follow_up = follow_up

    async def ack(self) -> None:
        """The message is done. Return once a majority has that on disk, together with its follow-up."""
        verdict = {"ack": queue.Ack()} if self._follow_up is None else {"follow_up": self._follow_up}
        await self._leases.settle(self._lease, **verdict)

    async def nack(self, delay: float | timedelta | None = None, *, error: str | BaseException = "") -> None:
        """The try failed: the message is delivered again after `delay` seconds, or given up if it was tried too often.

        Without a delay, it waits for the queue's backoff: by default 1 s, 2 s, 4 s and so on, at most a minute. 0 is at
        once, unless the queue sets a backoff.

        The message keeps the first 1,024 bytes of `error`, also as a dead letter.
        """
        delay_ms = 0 if delay is None else millis("delay", delay, MAX_SPAN)
        nack = queue.Nack(delay_ms=delay_ms, backoff=delay is None, error=error_text(error))
        await self._leases.settle(self._lease, nack=nack)

    async def reject(self, *, error: str | BaseException = "") -> None:
        """No try can succeed: the message is given up at once, and keeps `error` as with `nack`."""
        await self._leases.settle(self._lease, reject=queue.Reject(error=error_text(error)))

    async def __aenter__(self) -> Self:
        """Handle it in a block."""
        self._enter_block(may_nest=True)
        self._lease.block = asyncio.timeout(None)
        await self._lease.block.__aenter__()
        self._enter_span()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Settle it, unless the block did."""
        block, self._lease.block = self._lease.block, None
        try:
            if block is not None:
                try:
                    await block.__aexit__(kind, error, trace)
                except TimeoutError:
                    error = LeaseLostError(
                        "the lease of the message was lost while it was handled", reason="LEASE_LOST"
                    )
                    raise error from None
            await self.leave(error)
        finally:
            self._exit_span(error)

    async def leave(self, error: BaseException | None) -> None:
        """Settle it at the end of a block."""
        if self._lease.verdict is not None:
            return
        if error is None:
            try:
                await self.ack()
            except (LeaseLostError, UnknownOutcomeError) as doubt:
                _log.warning("message %d/%d was handled, but may come again: %s", self.partition, self.sequence, doubt)
        elif isinstance(error, FAILURES):
            with contextlib.suppress(LeaseLostError, UnknownOutcomeError):
                await self.nack(error=error)
        else:
            self._leases.give_back(self._lease)

    def _allow_block(self) -> None:
        """Count no block as open: a worker's handler may begin its own, in any task, inside that of the worker."""
        self._blocks = Blocks("this delivery", "receive one for each block")

    def _enter_block(self, *, may_nest: bool) -> None:
        """Begin a block, in any thread."""
        if self._lease.verdict is not None or not self._lease.is_held:
            raise LeaseLostError("the lease of the message was over, or it was settled before", reason="LEASE_LOST")
        self._blocks.enter(may_nest=may_nest)

    async def _exit_block(self, error: BaseException | None) -> None:
        """End a block. A nested one settles the message too, as `ack` in a block does."""
        await self.leave(error)

    def _enter_span(self) -> None:
        """Make the span of its processing the current one of this thread or task."""
        self._span_depth += 1
        if self._span_depth == 1:
            self._span = traces.process(self._queue_name, self.message.headers)

    def _exit_span(self, error: BaseException | None) -> None:
        self._span_depth -= 1
        if self._span_depth == 0 and self._span is not None:
            self._span.end(error)

    def __del__(self) -> None:
        """Give it back: nobody can settle it any more. This may run in any thread."""
        if self._lease.verdict is not None:
            return
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._leases.give_back, self._lease)


def error_text(error: str | BaseException) -> str:
    """As much of an error as a message keeps. File names that are not UTF-8 must not make the settlement fail."""
    words = "".join(traceback.format_exception_only(error)).strip() if isinstance(error, BaseException) else str(error)
    return words.encode(errors="backslashreplace")[:_MAX_ERROR_BYTES].decode(errors="ignore")
