"""The operations of the conformance suite, as calls of the client. What one makes is kept under its `label`."""

import asyncio
import contextlib
import time
from datetime import timedelta
from itertools import pairwise
from typing import Any

from topic_operations import TopicOperations

from lockstep import DeadlockError, aio
from lockstep.events import Change


class Operations(TopicOperations):
    def __init__(self, client: aio.Client, scope: str, producer: aio.Producer) -> None:
        self.client = client
        self.scope = scope
        self.producer = producer
        self.queue = client.queue(scope)
        self.schedule = client.schedule(scope)
        self.cache = client.cache(scope)
        self.made: dict[str, Any] = {}

    async def session(self, label: str, ttl_ms: int = 10_000, priority: int = 0) -> None:
        self.made[label] = await self.client.session(ttl=ttl_ms / 1000, priority=priority)

    async def close(self, opened: aio.Session | aio.Consumer) -> None:
        await opened.close()

    async def lock(self, session: aio.Session, name: str, label: str = "", **options: Any) -> None:
        self.made[label] = await session.lock(name, **options)

    async def lock_many(self, session: aio.Session, names: list[str], **options: Any) -> None:
        held = await session.lock(*(f"{self.scope}/{name}" for name in names), **options)
        self.made.update(zip(names, held.split(), strict=True))

    async def semaphore(self, session: aio.Session, label: str = "", **options: Any) -> None:
        self.made[label] = await session.semaphore(**options)

    async def client_lock(self, name: str, label: str = "", **options: Any) -> None:
        self.made[label] = await self.client.lock(name, owner="", **options)

    async def end_session_of(self, hold: aio.Hold) -> None:
        (holder,) = (await self.client.get_lock(hold.name)).holders
        await self.client.close_session(holder.session, at_once=True)

    async def opposite_order(self, names: list[str], every_ms: int = 0) -> int:
        both_hold = asyncio.Barrier(2)

        async def is_victim(first: str, second: str) -> bool:
            name = f"{self.scope}/{first}"
            with contextlib.suppress(DeadlockError):
                async with self.client.job(name, every=every_ms / 1000).next() if every_ms else self.client.lock(name):
                    await both_hold.wait()
                    async with self.client.lock(f"{self.scope}/{second}"):
                        return False
            return True

        return sum(await asyncio.gather(is_victim(*names), is_victim(*reversed(names))))

    async def resize(self, name: str, size: int) -> None:
        await self.client.resize_semaphore(name, size)

    async def due(self, label: str, every_ms: int | None = None, **options: Any) -> bool:
        self.made[label] = await self.client.job(every=every_ms and every_ms / 1000, **options).due()
        return self.made[label] is not None

    async def next_run(self, label: str, every_ms: int, **options: Any) -> None:
        self.made[label] = await self.client.job(every=every_ms / 1000, **options).next()

    async def complete(self, run: aio.Run) -> None:
        await run.complete()

    async def periods_apart(self, names: list[str], every_ms: int) -> float:
        return (self.made[names[1]].start - self.made[names[0]].start) / timedelta(milliseconds=every_ms)

    async def barrier(self, session: aio.Session, name: str, size: int) -> None:
        await session.barrier(name, size)

    async def lead(self, session: aio.Session, name: str, value: str, label: str) -> None:
        self.made[label] = await session.lead(name, value)

    async def proclaim(self, leadership: aio.Leadership, value: str) -> None:
        await leadership.proclaim(value)

    async def upgrade(self, lock: aio.Lock, **options: Any) -> None:
        await lock.upgrade(**options)

    async def downgrade(self, lock: aio.Lock) -> None:
        await lock.downgrade()

    async def renew(self, hold: aio.Hold) -> None:
        await hold.renew()

    async def release(self, hold: aio.Hold) -> None:
        await hold.release()

    async def is_held(self, hold: aio.Hold | aio.Delivery) -> bool:
        return hold.is_leased if isinstance(hold, aio.Delivery) else hold.is_held

    async def validate(self, hold: aio.Hold) -> bool:
        return await self.client.validate(hold.name, hold.token)

    async def tokens_grow(self, names: list[str]) -> bool:
        return all(self.made[early].token < self.made[late].token for early, late in pairwise(names))

    async def get_lock(self, name: str) -> dict[str, int]:
        found = await self.client.get_lock(name)
        return {"holders": len(found.holders), "waiters": len(found.waiters)}

    async def watch(self, name: str, label: str) -> None:
        self.made[label] = await self.client.watch(name)

    async def next_change(self, watch: aio.Watch) -> str:
        while not isinstance(event := await anext(watch), Change):
            pass
        return event.kind

    async def observe(self, name: str, label: str) -> None:
        self.made[label] = await self.client.observe(name)

    async def next_leader(self, observer: aio.Observer) -> str | None:
        leader = await anext(observer)
        return leader and leader.value.decode()

    async def create_queue(self, single_active: bool = False, **settings: Any) -> None:
        await self.queue.create(partitions=1, single_active_consumer=single_active, **settings)

    async def publish(self, value: str, delay_ms: int = 0, **options: Any) -> None:
        await self.producer.publish(aio.Message(value, delay=delay_ms / 1000, **options))

    async def publish_all(self, values: list[str], key: str) -> None:
        await asyncio.gather(*[await self.producer.send(aio.Message(value, key=key)) for value in values])

    async def publish_and_close(self, value: str, size: int) -> None:
        async def once() -> None:
            async with self.queue.producer() as producer:
                await producer.publish(value)

        await asyncio.gather(*(once() for _ in range(size)))

    async def drop(self, consumer: aio.Consumer) -> None:
        self.made = {label: made for label, made in self.made.items() if made is not consumer}

    async def consumer(self, size: int, label: str) -> None:
        self.made[label] = await self.queue.consumer(size)

    async def receive(self, consumer: aio.Consumer, label: str) -> dict[str, Any]:
        delivery = self.made[label] = await anext(consumer)
        return {"value": delivery.data.decode(), "attempts": delivery.attempts}

    async def ack(self, delivery: aio.Delivery) -> None:
        await delivery.ack()

    async def nack(self, delivery: aio.Delivery) -> None:
        await delivery.nack(0)

    async def reject(self, delivery: aio.Delivery) -> None:
        await delivery.reject()

    async def depth(self) -> dict[str, int]:
        depth = await self.queue.depth()
        return {name: getattr(depth, name) for name in ("ready", "delayed", "in_flight", "dead")}

    async def deliverable(self) -> int:
        return (await self.queue.depth()).deliverable

    async def follow_up(self, delivery: aio.Delivery, name: str, value: str) -> None:
        delivery.set_follow_up(name, value)

    async def work(self, size: int, delay_ms: int) -> bool:
        tries, stop = [], asyncio.Event()

        async def handle(_: aio.Delivery) -> None:
            tries.append(time.monotonic())
            if len(tries) <= size:
                raise OSError("not yet")
            stop.set()

        await self.queue.work(handle, stop=stop)
        return tries[-1] - tries[0] >= delay_ms / 1000

    async def redrive(self) -> None:
        await self.queue.redrive()

    async def cancel_delayed(self, **message: str) -> bool:
        return await self.queue.cancel_delayed(message["id"])

    async def delete_queue(self) -> None:
        await self.queue.delete()

    async def put_schedule(self, value: str, **options: Any) -> None:
        await self.schedule.put(value, queue=self.scope, **options)

    async def get_schedule(self) -> dict[str, Any]:
        found = await self.schedule.describe()
        return {"cron": found.cron, "time_zone": found.time_zone, "paused": found.is_paused}

    async def pause_schedule(self) -> None:
        await self.schedule.pause()

    async def resume_schedule(self) -> None:
        await self.schedule.resume()

    async def delete_schedule(self) -> None:
        await self.schedule.delete()

    async def create_namespace(self, **settings: Any) -> None:
        await self.cache.create(**settings)

    async def delete_namespace(self) -> None:
        await self.cache.delete_namespace()

    async def get(self, key: str, label: str = "") -> str | None:
        entry = self.made[label] = await self.cache.get(key)
        return entry and entry.value.decode()

    async def put(
        self, ttl_ms: int | None = None, ttl_if_new_ms: int | None = None, if_version: str | None = None, **options: Any
    ) -> bool:
        options["ttl_if_new"] = ttl_if_new_ms and ttl_if_new_ms / 1000
        version = if_version and self.made[if_version].version
        return bool(await self.cache.put(ttl=ttl_ms and ttl_ms / 1000, if_version=version, **options))

    async def delete(self, key: str, **options: Any) -> bool:
        return bool(await self.cache.delete(key, **options))

    async def increment(self, key: str, by: int, ttl_if_new_ms: int | None = None, **options: Any) -> int:
        return await self.cache.increment(key, by, ttl_if_new=ttl_if_new_ms and ttl_if_new_ms / 1000, **options)
