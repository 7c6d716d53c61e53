"""A user's program, which test_types.py has mypy check. It never runs.

A line with `type: ignore` is a mistake that mypy has to find: otherwise it reports the comment as unused.
"""

import asyncio
from collections.abc import Mapping
from concurrent.futures import Future
from contextlib import AsyncExitStack, ExitStack, closing
from datetime import timedelta
from typing import assert_never, assert_type

import lockstep
from lockstep import aio, events


def locks(client: lockstep.Client) -> int:
    with client.session(ttl=5) as session, session.lock("a", "b", shared={"b"}) as lock:
        assert_type(lock, lockstep.Lock)
        lock.renew()
        assert_type(lock.wait_lost(1), bool)
        assert_type(lock.upgrade(timeout=1), int)
        assert_type(lock.split(), list[lockstep.Lock])
        lock.wait_lost("1")  # type: ignore[arg-type]
        lock.proclaim("me")  # type: ignore[attr-defined]
        with session.semaphore("pool", 3) as hold:
            assert_type(hold, lockstep.Hold)
            hold.renew()
        with closing(client.candidate("boss")) as candidate, candidate.lead("me") as leadership:
            leadership.proclaim(b"here")
            assert_type(leadership.wait_lost(timeout=1), bool)
        return session.barrier("start", 2)


def watches(client: lockstep.Client) -> None:
    with ExitStack() as stack:
        watch = stack.enter_context(client.watch("a"))
        for event in watch:
            assert_type(event, events.Event)
        client.watch("a", after=watch.positions)
        assert_type(next(iter(stack.enter_context(client.observe("boss")))), lockstep.Leader | None)
        for change in stack.enter_context(client.cache("flags").watch()):
            match change:
                case events.KeyWritten():
                    assert_type(change.entry.value, bytes)
                case events.KeyDeleted() | events.KeysMissed():
                    pass
                case _:
                    assert_never(change)


def queues(client: lockstep.Client) -> bytes | None:
    queue = client.queue("jobs")
    assert_type(queue.declare(partitions=2, overflow="reject"), lockstep.QueueDefinition)
    queue.update(max_deliveries=lockstep.UNLIMITED, if_revision=1)
    queue.declare(partition=2)  # type: ignore[call-arg]
    queue.create(overflow="drop")  # type: ignore[arg-type]
    with client.topic("news").producer() as producer:
        assert_type(producer.publish(lockstep.Message("hello", key="ada")), lockstep.Published)
        assert_type(producer.send(b"hello"), Future[lockstep.Published])
    queue.work(lambda delivery: assert_type(delivery, lockstep.Delivery).data)
    with queue.consumer() as consumer:
        consumer.ack_many(consumer.receive_many(10))
        assert_type(consumer.receive(1), lockstep.Delivery | None)
        for delivery in consumer:
            with delivery as handled:
                handled.nack(1, error=ValueError())
                return handled.data
    return None


def cache(client: lockstep.Client) -> None:
    flags = client.cache("flags").with_near_cache(1 << 20)
    flags.create(redis={"url": "redis://redis"})
    written = flags.put("a", "b", if_absent=True)
    flags.put_many({"a": "b"})
    flags.put("a", 1)  # type: ignore[arg-type]
    assert_type(flags.get_many(key for key in "ab"), list[lockstep.Entry | None])
    assert_type(flags.get_or_load("a", lambda: "b"), bytes)
    assert_type(flags.get_or_load("a", lambda: {"a": "b"}.get("a"), ttl=timedelta(hours=1)), bytes | None)
    assert_type([row.key for row in flags.scan()], list[bytes])
    assert_type(lockstep.Message("a", delay=timedelta(hours=1)).delay, float)
    assert_type(flags.scan().items, list[lockstep.Row])
    assert_type(flags.transact(lockstep.Transaction().if_version("a", written.version).get("a")), lockstep.Transacted)


def administration() -> None:
    try:
        with lockstep.connect("127.0.0.1:7400", token_file="token") as client:
            assert_type(client.admin().status().nodes, list[lockstep.NodeStatus])
            assert_type(client.list_locks("a"), lockstep.Page[lockstep.LockInfo])
    except lockstep.RefusedError as error:
        assert_type(error.reason, str)
        assert_type(error.metadata, Mapping[str, str])


async def async_locks() -> int:
    async with aio.connect() as client, client.session() as session, session.lock("a") as lock:
        assert_type(lock, aio.Lock)
        assert_type(lock.split(), list[aio.Lock])
        assert_type(lock.tokens, dict[str, int])
        assert_type(await asyncio.wait_for(session.semaphore("pool", 3), 1), aio.Hold)
        assert_type(await asyncio.gather(session.lock("b"), session.lead("c")), tuple[aio.Lock, aio.Leadership])
        async with client.candidate("boss") as candidate, candidate.lead() as leadership:
            await leadership.proclaim("me")
        with session.lock("a"):  # type: ignore[attr-defined]
            pass
        return await lock.downgrade()


async def async_watches(client: aio.Client) -> None:
    async with AsyncExitStack() as stack:
        async for event in await stack.enter_async_context(client.watch("a")):
            assert_type(event, events.Event)
        assert_type(await anext(await stack.enter_async_context(client.observe("boss"))), aio.Leader | None)
        async for change in await client.cache("flags").watch():
            assert_type(change, events.CacheEvent)


async def async_queues(client: aio.Client) -> None:
    async def handle(delivery: aio.Delivery) -> int:
        assert_type(delivery.message, aio.Message)
        assert_type(delivery.origin, aio.Origin | None)
        return delivery.attempts

    queue = client.queue("jobs")
    async with queue.producer() as producer:
        assert_type(await (await producer.send("hello")), aio.Published)
    async with queue.consumer() as consumer:
        async for delivery in consumer:
            async with delivery as handled:
                assert_type(handled.data, bytes)
    await queue.work(handle, stop=asyncio.Event())
    await queue.work(len)  # type: ignore[arg-type]


async def async_cache(client: aio.Client) -> None:
    async def load() -> str:
        return "b"

    flags = client.cache("flags").with_near_cache(1 << 20)
    assert_type(await flags.get_or_load("a", load), bytes)
    assert_type(await flags.update(eviction="lru"), aio.NamespaceDefinition)
    assert_type(await client.admin().who_am_i(), aio.Identity)


def durations(queue: lockstep.Queue, cache: lockstep.Cache, hour: timedelta) -> None:
    assert_type(queue.declare(retention=hour).settings["retention"], float)
    assert_type(cache.declare(default_ttl=hour).settings["default_ttl"], float)
    queue.update(**queue.update(visibility=hour).settings)
    cache.update(**cache.update(default_ttl=hour).settings)
    queue.update(visibility="1h")  # type: ignore[arg-type]


def fences(client: lockstep.Client, cache: lockstep.Cache, lock: aio.Lock) -> None:
    with client.job("report", cron="@daily", time_zone="Europe/Berlin").next() as run:
        cache.put("a", "b", fence=run)
    cache.delete("a", fence=lockstep.Fence("report", 7))
    cache.transact(lockstep.Transaction().fence(lock).delete("a"))
    cache.increment("a", fence=lock.token)  # type: ignore[arg-type]
