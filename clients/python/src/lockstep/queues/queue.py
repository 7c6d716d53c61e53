"""A queue by its name.

Invariant: a message is confirmed to its producer only once a majority has it on disk, and a consumer's messages are
leased to it alone as long as it says so.
"""

import asyncio
import math
import sys
import weakref
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from datetime import timedelta
from typing import Any, Literal, Unpack

from lockstep.arguments import integer, text
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import QUEUES, Method, queue
from lockstep.errors import InvalidArgumentError
from lockstep.handlers import check_handler
from lockstep.opening import Opening
from lockstep.queues import worker
from lockstep.queues.consumer import MAX_CONCURRENCY, Consumer, Subscription
from lockstep.queues.dead_letter import DeadLetter, Redriven
from lockstep.queues.delivery import Delivery
from lockstep.queues.info import (
    ConsumerInfo,
    Depth,
    PeekedMessage,
    QueueDefinition,
    QueueInfo,
    QueueOptions,
    apply,
)
from lockstep.queues.producer import Producer
from lockstep.revisions import change
from lockstep.signals import on_shutdown

__all__ = ["Depth", "Queue"]

# How long a purge or a redrive may take in all, in seconds.
_BULK_LIMIT = 600.0
# Most messages that a node shows at a time.
_MAX_PAGE = 1_000


class Queue:
    """One queue."""

    def __init__(self, nodes: Nodes, name: str, users: weakref.WeakSet[Any]) -> None:
        """Name a queue, which may not exist yet."""
        self._nodes = nodes
        self._users = users
        self.name = name

    async def create(
        self,
        *,
        partitions: int = 0,
        visibility: float | timedelta = 0,
        max_deliveries: int = 0,
        dead_letter_queue: str = "",
        max_length: int = 0,
        max_bytes: int = 0,
        single_active_consumer: bool = False,
        paused: bool = False,
        overflow: Literal["reject", "drop-oldest"] = "reject",
        max_message_bytes: int = 0,
        id_window: float | timedelta = 0,
        max_in_flight: int = 0,
        require_encryption: bool = False,
        retention: float | timedelta | None = None,
        count_timeouts: bool | None = None,
        labels: Mapping[str, str] | None = None,
        min_backoff: float | timedelta | None = None,
        max_backoff: float | timedelta | None = None,
        attempt_timeout: float | timedelta | None = None,
        dead_letters_block_key: bool | None = None,
        deletion_protection: bool | None = None,
    ) -> None:
        """Create the queue. It is no error if it exists with the same settings. 0 stands for a default.

        `visibility` is how long a delivery is leased to a consumer that does not extend the lease, in seconds.
        `max_length` holds for each partition. docs/use/queues.md explains the others.
        """
        wanted = QueueOptions(
            partitions=partitions,
            visibility=visibility,
            max_deliveries=max_deliveries,
            dead_letter_queue=dead_letter_queue,
            max_length=max_length,
            max_bytes=max_bytes,
            single_active_consumer=single_active_consumer,
            paused=paused,
            overflow=overflow,
            max_message_bytes=max_message_bytes,
            id_window=id_window,
            max_in_flight=max_in_flight,
            require_encryption=require_encryption,
        )
        # Left out, these match whatever an existing queue has.
        optional = {
            "retention": retention,
            "count_timeouts": count_timeouts,
            "labels": labels,
            "min_backoff": min_backoff,
            "max_backoff": max_backoff,
            "attempt_timeout": attempt_timeout,
            "dead_letters_block_key": dead_letters_block_key,
            "deletion_protection": deletion_protection,
        }
        given = {**wanted, **{name: value for name, value in optional.items() if value is not None}}
        request = queue.CreateQueueRequest(name=self.name, settings=apply(given, queue.QueueSettings()))
        await self._nodes.call(QUEUES.CreateQueue, request)

    async def declare(self, **settings: Unpack[QueueOptions]) -> QueueDefinition:
        """Create the queue unless it exists, in which case it keeps its settings: for a program's start.

        It takes the arguments of `create`, and needs only the right to use the queue and its dead-letter queue.
        """
        request = queue.DeclareQueueRequest(name=self.name, settings=apply(settings, queue.QueueSettings()))
        return QueueDefinition.from_wire((await self._nodes.call(QUEUES.DeclareQueue, request)).queue)

    async def describe(self) -> QueueInfo:
        """Its settings, and what it holds."""
        request = queue.GetQueueRequest(name=self.name, with_dead_letters=True)
        return QueueInfo.from_wire(await self._nodes.call(QUEUES.GetQueue, request))

    async def topics(self) -> list[str]:
        """The names of the topics that feed it."""
        request = queue.GetQueueRequest(name=self.name, with_topics=True)
        return list((await self._nodes.call(QUEUES.GetQueue, request)).topics)

    async def update(self, *, if_revision: int | None = None, **changes: Unpack[QueueOptions]) -> QueueDefinition:
        """Change some settings, all but `partitions`; with `if_revision`, only if nobody else has since."""

        async def read() -> Any:
            return (await self._describe()).queue

        async def write(**request: Any) -> Any:
            return (await self._nodes.call(QUEUES.UpdateQueue, queue.UpdateQueueRequest(**request))).queue

        changed = await change(read, lambda settings: apply(changes, settings), write, if_revision)
        return QueueDefinition.from_wire(changed)

    async def pause(self) -> None:
        """Stop deliveries. Producers can go on, and consumers finish what they have."""
        await self.update(paused=True)

    async def resume(self) -> None:
        """Let deliveries go on."""
        await self.update(paused=False)

    async def delete(self, *, force: bool = False, if_empty: bool = False) -> None:
        """Delete the queue with all its messages.

        With `force`, even if something else manages it. With `if_empty`, only if it holds no message, dead ones and
        those with consumers among them. A queue with `deletion_protection` is refused in any case.
        """
        manager = (await self._describe()).queue.manager if force else ""
        request = queue.DeleteQueueRequest(name=self.name, manager=manager, if_empty=if_empty)
        await self._nodes.delete(QUEUES.DeleteQueue, request)

    async def depth(self) -> Depth:
        """How many messages it has."""
        return Depth.of((await self._describe()).partitions)

    async def consumers(self, limit: int = 100) -> list[ConsumerInfo]:
        """Who consumes it, those with the most in flight first; at most 1,000."""
        request = queue.ListConsumersRequest(queue=self.name, limit=integer("limit", limit, 1, _MAX_PAGE))
        return list(map(ConsumerInfo.from_wire, (await self._nodes.call(QUEUES.ListConsumers, request)).consumers))

    async def peek(self, limit: int = 10, *, partition: int | None = None, after: int = 0) -> list[PeekedMessage]:
        """Look at the first messages, by partition; or at those of one `partition`, `after` a sequence."""
        if after and partition is None:
            raise InvalidArgumentError("after is a sequence in one partition: name the partition too")
        return list(map(PeekedMessage.from_wire, await self._peek(limit, partition, after_sequence=after)))

    async def purge(self, *, in_flight: bool = False) -> int:
        """Drop all messages that wait, with `in_flight` those with consumers too; return how many. Dead ones stay."""
        request = queue.PurgeRequest(queue=self.name, in_flight=in_flight)
        return int((await self._call_in_bulk(QUEUES.Purge, request)).messages)

    async def cancel_delayed(self, message_id: str) -> bool:
        """Drop the delayed messages that have this id, which can then be published again. Needs the right to publish.

        False if there is none: it was due before, or was cancelled already, perhaps by a try whose answer was lost.
        """
        request = queue.CancelDelayedRequest(queue=self.name, id=text("message_id", message_id))
        # Of two attempts at a time, the one that finds nothing might answer first.
        return bool((await self._nodes.call(QUEUES.CancelDelayed, request, patience=math.inf)).cancelled)

    async def dead_letters(self, limit: int = 100) -> list[DeadLetter]:
        """The first messages that were given up, here or in another queue, by partition. They stay where they are."""
        return list(map(DeadLetter.from_wire, await self._peek(limit, None, dead_only=True)))

    async def redrive(self) -> Redriven:
        """Give all dead letters another chance, each in the queue that gave it up, or in the one that has its name."""
        done = await self._call_in_bulk(QUEUES.Redrive, queue.RedriveRequest(queue=self.name))
        return Redriven(done.messages, done.skipped, done.moving)

    async def redrive_dead_letter(self, partition: int, sequence: int) -> Redriven:
        """Give one dead letter another chance. Refused with DEAD_LETTER_NOT_FOUND if there is no such one."""
        request = queue.RedriveDeadLetterRequest(queue=self.name, partition=partition, sequence=sequence)
        done = await self._nodes.call(QUEUES.RedriveDeadLetter, request)
        return Redriven(1, 0, int(done.moving))

    async def delete_dead_letter(self, partition: int, sequence: int) -> None:
        """Drop one dead letter. Refused with DEAD_LETTER_NOT_FOUND if there is no such one."""
        request = queue.DeleteDeadLetterRequest(queue=self.name, partition=partition, sequence=sequence)
        await self._nodes.call(QUEUES.DeleteDeadLetter, request)

    async def purge_dead_letters(self) -> int:
        """Drop all dead letters, and return their number."""
        request = queue.PurgeDeadLettersRequest(queue=self.name)
        return int((await self._call_in_bulk(QUEUES.PurgeDeadLetters, request)).messages)

    def producer(self) -> Opening[Producer]:
        """Send messages to it."""

        async def opening() -> Producer:
            self._nodes.check()
            producer = Producer(self._nodes, self.name)
            self._users.add(producer)
            return producer

        return Opening(opening())

    def consumer(self, concurrency: int = 16) -> Opening[Consumer]:
        """Take messages from it, as many at a time as you ask for, up to `concurrency`: 1 to 65,536."""
        concurrency = integer("concurrency", concurrency, 1, MAX_CONCURRENCY)

        async def opening() -> Consumer:
            self._nodes.check()
            subscription = Subscription(self._nodes, self.name, concurrency)
            self._users.add(subscription)
            return Consumer(subscription)

        return Opening(opening())

    async def work(
        self,
        handler: Callable[[Delivery], Awaitable[object]],
        *,
        concurrency: int = 16,
        stop: asyncio.Event | None = None,
    ) -> None:
        """Run `handler` on each message, `concurrency` at a time, until SIGTERM or SIGINT; or until `stop` is set.

        A message is acknowledged when its handler returns, unless that has settled it. After an exception it is logged,
        and tried again after the queue's backoff. A handler is cancelled if its lease is lost or its try times out.

        When it stops, what was not begun is given back and running handlers are awaited. A second signal does not wait.
        If this call is cancelled, so are the handlers, and their messages are given back.
        """
        check_handler(handler, is_blocking=False)
        loop, stopping = asyncio.get_running_loop(), stop or asyncio.Event()
        with on_shutdown(lambda: loop.call_soon_threadsafe(stopping.set)) if stop is None else nullcontext():
            async with self.consumer(concurrency) as consumer:
                await worker.work(self.name, consumer, handler, concurrency, stopping)

    async def _call_in_bulk(self, method: Method, request: Any) -> Any:
        """One attempt at a time: a second one beside it would take newer messages too, and split the count."""
        return await self._nodes.call(method, request, limit=_BULK_LIMIT, patience=math.inf)

    async def _describe(self) -> Any:
        return await self._nodes.call(QUEUES.GetQueue, queue.GetQueueRequest(name=self.name))

    async def _peek(self, limit: int, partition: int | None, **options: Any) -> list[Any]:
        limit = integer("limit", limit, 0, sys.maxsize)
        numbers = range((await self._describe()).queue.settings.partitions) if partition is None else [partition]
        seen: list[Any] = []
        for number in numbers:
            request = queue.PeekRequest(queue=self.name, partition=number, **options)
            while len(seen) < limit:
                request.limit = min(limit - len(seen), _MAX_PAGE)
                page = (await self._nodes.call(QUEUES.Peek, request)).messages
                if not page:
                    break
                seen += page
                request.after_sequence = page[-1].sequence
        return seen
