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
from lockstep.arguments import millis
from lockstep.blocks import Blocks
from lockstep.connection.wire import queue
from lockstep.errors import LeaseLostError, UnknownOutcomeError
from lockstep.queues.dead_letter import Origin
from lockstep.queues.leases import Lease, Leases
from lockstep.queues.message import MAX_SPAN, Message

__all__ = ["FAILURES", "Delivery", "error_text"]

_log = logging.getLogger("lockstep")

# The delay after the first failed try, in seconds; it doubles with each. With the longest one, 16 tries, the default of
# a queue, take about ten minutes.
_FIRST_DELAY, _LONGEST_DELAY = 1.0, 60.0
# How much of an error text a message keeps.
_MAX_ERROR_BYTES = 1_024
# What fails a try. Cancellation and Ctrl-C come from outside, and say nothing of the message.
FAILURES = (Exception, SystemExit)


class Delivery:
    """A message, and the lease on it, which is extended for as long as this object lives.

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

    @property
    def retry_delay(self) -> float:
        """The default delay of `nack`, in seconds."""
        return min(_FIRST_DELAY * (1 << min(self.attempts, 10)), _LONGEST_DELAY)

    async def ack(self) -> None:
        """The message is done. Return once a majority has that on disk."""
        await self._leases.settle(self._lease, ack=queue.Ack())

    async def nack(self, delay: float | timedelta | None = None, *, error: str | BaseException = "") -> None:
        """The try failed: the message is delivered again after `delay` seconds, or given up if it was tried too often.

        The default delay grows with each try: 1 s, 2 s, 4 s and so on, at most a minute. The message keeps the first
        1,024 bytes of `error`, also as a dead letter.
        """
        if delay is None:
            delay = self.retry_delay
        nack = queue.Nack(delay_ms=millis("delay", delay, MAX_SPAN), error=error_text(error))
        await self._leases.settle(self._lease, nack=nack)

    async def reject(self, *, error: str | BaseException = "") -> None:
        """No try can succeed: the message is given up at once, and keeps `error` as with `nack`."""
        await self._leases.settle(self._lease, reject=queue.Reject(error=error_text(error)))

    def hand_out(self) -> Self:
        """Note that the program sees it from now on."""
        self._lease.is_handed_out = True
        return self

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
    text = "".join(traceback.format_exception_only(error)).strip() if isinstance(error, BaseException) else str(error)
    return text.encode(errors="backslashreplace")[:_MAX_ERROR_BYTES].decode(errors="ignore")
