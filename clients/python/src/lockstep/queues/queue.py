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
from lockstep.queues.producer import Producer

__all__ = ["Depth", "Queue"]

# The most credit that a node takes.
_MAX_CONCURRENCY = 65_536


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
        docs/queues.md explains the others, and `lockstepctl queue update` has more.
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

    async def delete(self) -> None:
        """Delete the queue with all its messages."""
        await self._nodes.call(QUEUES.DeleteQueue, queue.DeleteQueueRequest(name=self.name))

    async def depth(self) -> Depth:
        """How many messages it has."""
        found = await self._nodes.call(QUEUES.GetQueue, queue.GetQueueRequest(name=self.name))
        names = ("ready", "delayed", "in_flight", "dead")
        return Depth(*(sum(getattr(partition, name) for partition in found.partitions) for name in names))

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
