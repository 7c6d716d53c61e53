"""An error says that nothing was done only if that is true, and stays of the class that handlers catch."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import Mock

import grpc
import pytest
from proxy import DENIED, LOST, NO_LEADER, Proxy, Refusal

from lockstep import RefusedError, Transaction, UnknownOutcomeError, UnreachableError, aio
from lockstep.connection.wire import queue as wire
from lockstep.errors import given_up
from lockstep.queues.leases import Leases

NEVER = 3_600
CHANGES: dict[str, Callable[[aio.Client, str], Awaitable[Any]]] = {
    "CreateQueue": lambda client, name: client.queue(f"{name}/new").create(partitions=1),
    "UpdateQueue": lambda client, name: client.queue(name).pause(),
    "Purge": lambda client, name: client.queue(name).purge(),
    "DeleteQueue": lambda client, name: client.queue(name).delete(),
    "CreateTopic": lambda client, name: client.topic(name).create(),
    "DeclareNamespace": lambda client, name: client.cache(name).declare(),
    "Increment": lambda client, name: client.cache(name).increment("key"),
    "ResizeSemaphore": lambda client, name: client.resize_semaphore(name, 2),
}


async def classes_of(call: Awaitable[Any]) -> set[type]:
    with pytest.raises((RefusedError, UnreachableError, UnknownOutcomeError)) as raised:
        await call
    return {kind for kind in (RefusedError, UnreachableError, UnknownOutcomeError) if isinstance(raised.value, kind)}


@pytest.mark.parametrize("method", CHANGES)
async def test_a_refusal_after_a_lost_answer_is_in_doubt(proxy: Proxy, name: str, method: str) -> None:
    async with proxy.connect(request_timeout=60) as client:
        await client.queue(name).create(partitions=1)
        await client.cache(name).create()
        proxy.calls.clear()
        proxy.rules[method] = lambda nth: LOST if nth == 2 else DENIED
        assert await classes_of(CHANGES[method](client, name)) == {RefusedError}
        assert await classes_of(CHANGES[method](client, name)) == {RefusedError, UnknownOutcomeError}


async def test_no_answer_to_a_change_is_in_doubt(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=60) as client:
        await client.cache(name).create()
        session, queue = await client.session(ttl=60), client.queue(name)
        client._nodes.request_timeout = client._cache._limit = 1
        proxy.delays.update(dict.fromkeys(["CreateQueue", "GetQueue", "Execute", "Put", "Session"], NEVER))
        calls = {
            "create": queue.create(),
            "barrier": session.barrier(name, 2, timeout=0.1),
            "describe": queue.describe(),
            "get_many": client.cache(name).get_many(["key"]),
            "put": client.cache(name).put("key", "value"),
        }
        assert dict(zip(calls, await asyncio.gather(*map(classes_of, calls.values())), strict=True)) == {
            "create": {UnreachableError, UnknownOutcomeError},
            "barrier": {UnreachableError, UnknownOutcomeError},
            "describe": {UnreachableError},
            "get_many": {UnreachableError},
            "put": {UnknownOutcomeError},
        }


async def test_a_refusal_between_the_steps_of_a_call_is_in_doubt(proxy: Proxy, name: str) -> None:
    not_admitted = Refusal("NOT_IN_CLUSTER", grpc.StatusCode.UNAVAILABLE)
    async with proxy.connect(request_timeout=60) as client:
        proxy.rules["Purge"] = lambda nth: {1: not_admitted, 3: NO_LEADER}.get(nth, DENIED)
        assert await classes_of(client.queue(name).purge()) == {RefusedError}
        assert await classes_of(client.queue(name).purge()) == {RefusedError, UnknownOutcomeError}


async def test_an_update_stays_in_doubt_while_it_reads_again(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=60) as client:
        await client.queue(name).create(partitions=1)
        outdated = Refusal("OTHER_REVISION", grpc.StatusCode.FAILED_PRECONDITION)
        proxy.rules["UpdateQueue"] = lambda nth: LOST if nth == 1 else outdated
        proxy.rules["GetQueue"] = lambda _: DENIED if proxy.calls["UpdateQueue"] else None
        assert await classes_of(client.queue(name).pause()) == {RefusedError, UnknownOutcomeError}


async def test_a_batch_that_is_written_in_part_is_in_doubt(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create(max_bytes=1_000)
    assert await classes_of(cache.put_many({"large": bytes(2_000)})) == {RefusedError}
    assert await classes_of(cache.put_many({"large": bytes(2_000), "a": "b"})) == {RefusedError, UnknownOutcomeError}
    assert (await cache.get("a")).value == b"b"


async def test_a_message_that_only_some_subscriptions_took_is_in_doubt(client: aio.Client, name: str) -> None:
    topic = client.topic(name)
    await topic.create()
    for queue, limit in ((f"{name}/small", 1_024), (f"{name}/large", 0)):
        await client.queue(queue).create(partitions=1, max_message_bytes=limit)
        await topic.subscribe(queue)
    async with topic.producer() as producer:
        assert await classes_of(producer.publish(bytes(2_000))) == {RefusedError, UnknownOutcomeError}
    assert (await client.queue(f"{name}/large").depth()).ready == 1


async def test_an_acknowledgement_without_an_answer_is_in_doubt_when_its_consumer_is_refused() -> None:
    leases = Leases(patience=10)
    sent, unsent = (
        leases.take(wire.Delivery(receipt=receipt, lease_ms=30_000), leases.end_attempt) for receipt in (b"1", b"2")
    )
    leases.begin(Mock())
    first = leases.settle(sent, ack=wire.Ack())
    leases.end()
    second = leases.settle(unsent, ack=wire.Ack())
    leases.refuse(RefusedError("no right", reason="PERMISSION_DENIED"))
    assert [await classes_of(first), await classes_of(second)] == [{RefusedError, UnknownOutcomeError}, {RefusedError}]


@pytest.mark.parametrize("reason", ["DISK_LOW", "MEMORY_LOW"])
async def test_a_full_cluster_is_called_full(proxy: Proxy, name: str, reason: str) -> None:
    calls: dict[str, Callable[[aio.Client], Awaitable[Any]]] = {
        "OpenSession": lambda client: client.session(),
        "Increment": lambda client: client.cache(name).increment("key"),
        "Transact": lambda client: client.cache(name).transact(Transaction().put("key", "value")),
    }
    async with proxy.connect(request_timeout=1) as client:
        for method, call in calls.items():
            proxy.rules[method] = lambda _: Refusal(reason, grpc.StatusCode.RESOURCE_EXHAUSTED)
            with pytest.raises(UnreachableError, match=rf"^the cluster is full: refused \({reason}\)"):
                await call(client)


def test_a_refused_message_or_key_says_that_the_cluster_is_full() -> None:
    full = given_up(RefusedError("no memory", reason="MEMORY_LOW", metadata={"shard": "1"}))
    assert str(full) == "the cluster is full: no memory (MEMORY_LOW)"
    assert (full.reason, full.metadata) == ("MEMORY_LOW", {"shard": "1"})
    over_quota = RefusedError("over its quota", reason="QUEUE_FULL")
    assert given_up(over_quota) is over_quota
