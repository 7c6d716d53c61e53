"""A queue by its name.

Invariant: a message is confirmed to its producer only once a majority has it on disk, and a consumer's messages are
leased to it alone as long as it says so.
"""

import weakref
from dataclasses import dataclass
from typing import Any

from lockstep.arguments import integer, millis
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import QUEUES, queue
from lockstep.opening import Opening
from lockstep.queues.consumer import Consumer, Subscription
from lockstep.queues.dead_letter import DeadLetter, Redriven
from lockstep.queues.producer import Producer

__all__ = ["Depth", "Queue"]

# The most credit that a node takes.
_MAX_CONCURRENCY = 65_536
# How long a purge or a redrive may take in all, in seconds.
_BULK_LIMIT = 600.0
# Most messages that a node shows at a time.
_MAX_PAGE = 1_000


@dataclass(frozen=True)
class Depth:
    """How many messages a queue has, by what becomes of them."""

    ready: int
    """To be delivered now."""
    delayed: int
    in_flight: int
    """With consumers."""
    dead: int
    """Given up, and kept."""
    moving: int = 0
    """Dead letters on their way to another queue. They wait here while that is full."""


class Queue:
    """One queue."""

    def __init__(self, nodes: Nodes, name: str, users: "weakref.WeakSet[Any]") -> None:
        """Name a queue, which may not exist yet."""
        self._nodes = nodes
        self._users = users
        self.name = name

    async def create(
        self,
        *,
        partitions: int = 0,
        visibility: float = 0,
        max_deliveries: int = 0,
        dead_letter_queue: str = "",
        max_length: int = 0,
        max_bytes: int = 0,
        single_active_consumer: bool = False,
    ) -> None:
        """Create the queue. It is no error if it exists with the same settings. 0 stands for a default.

        `visibility` is how long a delivery is leased to a consumer that does not extend the lease, in seconds.
        `max_length` holds for each partition.
        docs/use/queues.md explains the others, and `lockstepctl queue update` has more.
        """
        settings = queue.QueueSettings(
            partitions=partitions,
            visibility_ms=millis("visibility", visibility),
            max_deliveries=max_deliveries,
            dead_letter_queue=dead_letter_queue,
            max_length=max_length,
            max_bytes=max_bytes,
            single_active_consumer=single_active_consumer,
        )
        await self._nodes.call(QUEUES.CreateQueue, queue.CreateQueueRequest(name=self.name, settings=settings))

    async def delete(self, *, force: bool = False) -> None:
        """Delete the queue with all its messages; with `force`, even if something else manages it."""
        request = queue.DeleteQueueRequest(name=self.name)
        if force:
            found = await self._nodes.call(QUEUES.GetQueue, queue.GetQueueRequest(name=self.name))
            request.manager = found.queue.manager
        await self._nodes.call(QUEUES.DeleteQueue, request)

    async def depth(self) -> Depth:
        """How many messages it has."""
        found = await self._nodes.call(QUEUES.GetQueue, queue.GetQueueRequest(name=self.name))
        names = ("ready", "delayed", "in_flight", "dead", "moving")
        return Depth(*(sum(getattr(partition, name) for partition in found.partitions) for name in names))

    async def dead_letters(self, limit: int = 100) -> list[DeadLetter]:
        """The first messages that were given up, here or in another queue, by partition. They stay where they are."""
        found = await self._nodes.call(QUEUES.GetQueue, queue.GetQueueRequest(name=self.name))
        letters: list[DeadLetter] = []
        for partition in found.partitions:
            request = queue.PeekRequest(queue=self.name, partition=partition.partition, dead_only=True)
            while len(letters) < limit:
                request.limit = min(limit - len(letters), _MAX_PAGE)
                page = (await self._nodes.call(QUEUES.Peek, request)).messages
                if not page:
                    break
                letters += map(DeadLetter.from_wire, page)
                request.after_sequence = page[-1].sequence
        return letters

    async def redrive(self) -> Redriven:
        """Give all dead letters another chance, each in the queue that gave it up, or in the one that has its name."""
        done = await self._nodes.call(QUEUES.Redrive, queue.RedriveRequest(queue=self.name), limit=_BULK_LIMIT)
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
        return int((await self._nodes.call(QUEUES.PurgeDeadLetters, request, limit=_BULK_LIMIT)).messages)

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
        concurrency = integer("concurrency", concurrency, 1, _MAX_CONCURRENCY)

        async def opening() -> Consumer:
            self._nodes.check()
            subscription = Subscription(self._nodes, self.name, concurrency)
            self._users.add(subscription)
            return Consumer(subscription)

        return Opening(opening())
