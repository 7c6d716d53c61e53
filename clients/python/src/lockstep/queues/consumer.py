"""Taking messages.

Invariants: a consumer has about as many messages as its program has ever wanted at one time, so that it keeps none
from idle workers; each is leased to it until it is settled, or visibly lost; what it has not settled is given back when
it is closed.
"""

import asyncio
import contextlib
import logging
import secrets
import zlib
from collections.abc import Iterable
from datetime import timedelta
from types import TracebackType
from typing import Any, Self

from lockstep.arguments import integer, millis, seconds
from lockstep.connection.link import Link, keep_linked
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import QUEUES, queue
from lockstep.errors import RefusedError
from lockstep.queues.delivery import FAILURES, Delivery, error_text
from lockstep.queues.leases import Lease, Leases

__all__ = ["MAX_CONCURRENCY", "Consumer", "Subscription"]

_log = logging.getLogger("lockstep")

# How long a node may take to end the stream of a consumer that leaves, in seconds.
_LEAVE_LIMIT = 2.0
# The most credit that a node takes.
MAX_CONCURRENCY = 65_536


class Consumer:
    """Takes messages from one queue: iterate over it, or call `receive`.

    It finds another node when one fails, and keeps its messages. If it is dropped, it gives back what nobody has taken
    from it, and leaves once the rest is settled.
    """

    def __init__(self, subscription: Subscription) -> None:
        """Be the only handle of a subscription, which its task keeps alive."""
        self._subscription = subscription
        self._loop = asyncio.get_running_loop()

    async def receive(self, timeout: float | timedelta | None = None) -> Delivery | None:
        """The next message; None if none comes within `timeout` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds(timeout)):
                return await self._subscription.next()
        return None

    async def receive_many(
        self, limit: int, timeout: float | timedelta | None = None, *, linger: float | timedelta = 0.05
    ) -> list[Delivery]:
        """Up to `limit` messages, at most the consumer's `concurrency`; empty if none comes within `timeout` seconds.

        After the first, it waits `linger` seconds at most for the rest.
        """
        limit = integer("limit", limit, 1, MAX_CONCURRENCY)
        return await self._subscription.next_batch(limit, seconds(timeout), millis("linger", linger) / 1000)

    async def ack_many(self, deliveries: Iterable[Delivery]) -> None:
        """Acknowledge several messages at once. If that fails for some, raise the first error."""
        for end in await asyncio.gather(*(delivery.ack() for delivery in deliveries), return_exceptions=True):
            if end is not None:
                raise end

    async def drain(self) -> None:
        """Take no more messages, and give back those that nobody has received. The others can still be settled."""
        self._subscription.drain()

    def __aiter__(self) -> Self:
        """Take one message after another, until the consumer is closed."""
        return self

    async def __anext__(self) -> Delivery:
        """Wait for a message, and for a cluster that does not answer."""
        if (delivery := await self._subscription.next()) is None:
            raise StopAsyncIteration
        return delivery

    async def close(self) -> None:
        """Take no more messages, and give back at once those that are not settled."""
        await self._subscription.close()

    async def __aenter__(self) -> Self:
        """Use it for a block."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it. After an exception, messages that the block took and did not settle count as failed."""
        if isinstance(error, FAILURES):
            self._subscription.fail(error)
        await self.close()

    def __del__(self) -> None:
        """Take no more messages: nobody could get them. This may run in any thread."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._subscription.abandon)


class Subscription:
    """A consumer without its public face."""

    def __init__(self, nodes: Nodes, queue_name: str, concurrency: int) -> None:
        """Ask for a first message."""
        self._queue = queue_name
        self._id = secrets.randbits(64) or 1
        """How the cluster knows this consumer on whatever node."""
        self._concurrency = concurrency
        self._credit = 1
        """How many messages it takes at a time."""
        self._is_stopped = False
        self._waiting = 0
        self._is_draining = False
        self._nodes = nodes
        self._leases = Leases(nodes.request_timeout)
        self._arrived: asyncio.Queue[Delivery | None] = asyncio.Queue()  # bounded by the credit
        self._link: Link | None = None
        self._leaving: asyncio.Task[None] | None = None
        self._serving = asyncio.create_task(keep_linked(nodes, self._serve))
        self._serving.add_done_callback(lambda _: self._arrived.put_nowait(None))

    async def next(self, wanted: int = 1) -> Delivery | None:
        """Wait for a message, the first of so many; None once the consumer is closed."""
        self._nodes.check_loop()
        self._waiting += wanted
        try:
            self._grow()
            while (delivery := await self._arrived.get()) is not None:
                if self._leases.begin_attempt(delivery._lease):
                    return delivery
                self._grow()
        finally:
            self._waiting -= wanted
        self._arrived.put_nowait(None)  # for whoever else waits, and for the next call
        if self._serving.done() and not self._serving.cancelled() and (error := self._serving.exception()) is not None:
            raise error
        return None

    async def next_batch(self, limit: int, timeout: float | None, linger: float) -> list[Delivery]:
        """Wait for a message, and then `linger` for more."""
        batch: list[Delivery] = []
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout) as deadline:
                while len(batch) < min(limit, self._concurrency):
                    if (delivery := await self.next(limit - len(batch))) is None:
                        break
                    if not batch:
                        deadline.reschedule(asyncio.get_running_loop().time() + linger)
                    batch.append(delivery)
        return batch

    def drain(self) -> None:
        """Take no more messages, and end every wait for one."""
        self._is_draining = True
        self._stop()

    async def close(self) -> None:
        """Give back all messages, and leave."""
        self._stop()
        for lease in self._leases:
            self._leases.give_back(lease)
        await self._leave(self._nodes.request_timeout)

    def fail(self, error: BaseException) -> None:
        """Nack what was handed out and not settled: given back, a message that ends its worker would come for ever."""
        self._stop()
        for lease in self._leases:
            if lease.is_handed_out and lease.verdict is None and lease.is_held:
                self._leases.settle(lease, nack=queue.Nack(error=error_text(error)))

    def abandon(self) -> None:
        """Leave once the messages that were handed out are settled."""
        if (not self._is_stopped or self._is_draining) and not self._serving.done():
            self._stop()
            self._leaving = asyncio.create_task(self._leave(None))

    def _grow(self) -> None:
        """Raise the credit to what the program wants now. Large ones grow by an eighth, to get there soon."""
        wanted = self._leases.unsettled - self._arrived.qsize() + self._waiting
        if not self._is_stopped and self._credit < min(wanted, self._concurrency):
            self._set_credit(min(max(wanted, self._credit * 9 // 8), self._concurrency))

    def _time_out(self, lease: Lease) -> None:
        """End an attempt. No other message takes its place until the program asks: its thread may hang for ever."""
        if lease.is_handed_out:
            _log.warning("a message of queue %r has reached the attempt timeout: this try has failed", self._queue)
        self._set_credit(max(0, self._credit - 1))
        self._leases.end_attempt(lease)
        self._grow()

    def _set_credit(self, credit: int) -> None:
        self._credit = credit
        if self._link is not None:
            self._link.send(queue.ConsumeRequest(credit=queue.SetCredit(credit=credit)))

    def _stop(self) -> None:
        """Take no more messages, and drop those that nobody has taken, which gives them back."""
        self._is_stopped = True
        self._set_credit(0)
        while not self._arrived.empty():
            self._arrived.get_nowait()
        if self._is_draining or self._serving.done():
            self._arrived.put_nowait(None)

    async def _leave(self, timeout: float | None) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._leases.is_empty.wait()
                if self._link is not None:
                    self._link.send(queue.ConsumeRequest(credit=queue.SetCredit(leaving=True)))
                    self._link.send(None)
                    await asyncio.wait([self._serving], timeout=_LEAVE_LIMIT)
        self._serving.cancel()
        await asyncio.wait([self._serving])

    async def _serve(self, link: Link) -> bool:
        """Serve the consumer over one node until that fails. True if the consumer is closed."""
        known = self._leases.begin(link)
        opening = queue.OpenConsumer(queue=self._queue, consumer_id=self._id, credit=self._credit, **known)
        link.send(queue.ConsumeRequest(open=opening))
        link.expect_answer(self._nodes.patience)
        self._link = link
        try:
            async with link.open(QUEUES.Consume) as answers:
                async for answer in answers:
                    link.has_served = True
                    self._receive(answer)
                    self._leases.expect_answer()
        except RefusedError as error:
            if not error.is_transient:
                self._leases.refuse(error)
            raise
        finally:
            self._link = None
            self._leases.end()
        return self._is_stopped

    def _receive(self, answer: Any) -> None:
        match answer.WhichOneof("response"):
            case "opened":
                self._leases.opened(answer.opened.visibility_ms / 1000)
            case "deliveries":
                for delivery in answer.deliveries.deliveries:
                    self._take(delivery)
            case "settled":
                self._leases.settled(answer.settled.request_id, answer.settled.results)
            case "lost":
                self._leases.lost(answer.lost.receipts)

    def _take(self, delivery: Any) -> None:
        lease = self._leases.take(delivery, self._time_out)
        if lease is None:
            return
        message = delivery.message
        if message.HasField("checksum") and zlib.crc32(message.data) != message.checksum:
            _log.warning("message %s/%s came damaged: it is delivered again", delivery.partition, delivery.sequence)
            self._leases.settle(lease, nack=queue.Nack())
        elif self._is_stopped:
            self._leases.give_back(lease)
        else:
            self._arrived.put_nowait(Delivery(self._leases, lease, delivery, self._queue))
