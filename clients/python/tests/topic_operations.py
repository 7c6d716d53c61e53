"""The operations of the conformance suite on topics. A `name` is that of a queue, with the case's prefix."""

import asyncio
from typing import Any

from lockstep import aio


class TopicOperations:
    client: aio.Client
    scope: str
    made: dict[str, Any]

    async def create_topic(self) -> None:
        await self.client.topic(self.scope).create()

    async def delete_topic(self) -> None:
        await self.client.topic(self.scope).delete()

    async def create_subscriber(self, name: str, max_bytes: int = 0) -> None:
        await self.client.queue(name).create(partitions=1, max_bytes=max_bytes)

    async def delete_subscriber(self, name: str) -> None:
        await self.client.queue(name).delete()

    async def subscribe(self, name: str, headers: dict[str, str] | None = None) -> None:
        await self.client.topic(self.scope).subscribe(name, headers=headers)

    async def unsubscribe(self, name: str) -> None:
        await self.client.topic(self.scope).unsubscribe(name)

    async def subscriptions(self) -> dict[str, Any]:
        found = await self.client.topic(self.scope).describe()
        return {name.removeprefix(f"{self.scope}/"): headers for name, headers in found.subscriptions.items()}

    async def publish_to_topic(self, values: list[str], **options: Any) -> None:
        async with self.client.topic(self.scope).producer() as producer:
            await asyncio.gather(*[await producer.send(aio.Message(value, **options)) for value in values])

    async def subscriber_depth(self, name: str) -> int:
        return (await self.client.queue(name).depth()).ready

    async def drain_subscriber(self, name: str, size: int) -> list[str]:
        values = []
        async with self.client.queue(name).consumer(1) as consumer:
            for _ in range(size):
                delivery = await anext(consumer)
                values.append(delivery.data.decode())
                await delivery.ack()
        return values
