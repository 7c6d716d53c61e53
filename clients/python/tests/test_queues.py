"""Producers and consumers, while nodes come and go."""

import asyncio
import contextlib
import gc
import signal
import time
from typing import Any

import pytest
from cluster import Cluster

from lockstep import InvalidArgumentError, LeaseLostError, Message, RefusedError, aio
from lockstep.connection.wire import QUEUES
from lockstep.connection.wire import queue as queue_messages


async def published(client: aio.Client, name: str) -> int:
    """How many messages a queue has ever stored."""
    found = await client._nodes.call(QUEUES.GetQueue, queue_messages.GetQueueRequest(name=name))
    return sum(partition.totals.published for partition in found.partitions)


async def test_what_is_published_is_consumed_once_settled(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create(partitions=1)
    async with queue.producer() as producer, queue.consumer() as consumer:
        sent = Message("order 5", key="customer-17", headers={"a": "b"}, id="five", priority=3)
        first = await producer.publish(sent)
        assert first.sequence is not None
        assert await producer.publish(sent) == aio.Published(None, None)
        delivery = await anext(consumer)
        assert delivery.data == b"order 5"
        assert (delivery.message.key, delivery.message.headers) == ("customer-17", {"a": "b"})
        assert await queue.depth() == aio.Depth(ready=0, delayed=0, in_flight=1, dead=0)
        await delivery.ack()
        with pytest.raises(LeaseLostError):
            await delivery.ack()
        assert await queue.depth() == aio.Depth(0, 0, 0, 0)
        assert await consumer.receive(timeout=0.1) is None


async def test_a_consumer_closes_at_once_while_a_message_is_on_its_way(node: Cluster, name: str) -> None:
    async with aio.connect(*node.endpoints) as client:
        queue, times = client.queue(name), []
        await queue.create(partitions=1)
        async with queue.producer() as producer:
            for _ in range(10):
                await producer.publish("job")
        for _ in range(9):
            async with queue.consumer() as consumer:
                # The acknowledgement brings the next message.
                await (await anext(consumer)).ack()
                began = time.monotonic()
            times.append(time.monotonic() - began)
        # A node waits half a second for a consumer that may only be cut off.
        assert sorted(times)[-2] < 0.5, times
        assert await queue.depth() == aio.Depth(ready=1, delayed=0, in_flight=0, dead=0)


async def test_a_deletion_whose_answer_is_lost_succeeds(
    client: aio.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue, ask = client.queue(name), client._nodes.ask
    await queue.create()

    async def lose_answer(*arguments: Any) -> None:
        await ask(*arguments)
        monkeypatch.undo()
        raise RefusedError("no answer", reason="UNKNOWN_OUTCOME")

    monkeypatch.setattr(client._nodes, "ask", lose_answer)
    await queue.delete()
    with pytest.raises(RefusedError, match="QUEUE_NOT_FOUND"):
        await queue.delete()


async def test_a_managed_queue_is_deleted_only_by_force(client: aio.Client, name: str) -> None:
    await client._nodes.call(QUEUES.CreateQueue, queue_messages.CreateQueueRequest(name=name, manager="a manifest"))
    queue = client.queue(name)
    with pytest.raises(RefusedError, match="a manifest"):
        await queue.delete()
    await queue.delete(force=True)
    with pytest.raises(RefusedError, match="nothing was deleted"):
        await queue.delete()


async def test_a_block_that_fails_has_its_message_tried_again(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create()
    async with queue.producer() as producer, queue.consumer() as consumer:
        await producer.publish("x")
        with pytest.raises(ZeroDivisionError):
            async with await anext(consumer):
                raise ZeroDivisionError
        async with await anext(consumer) as again:
            assert again.attempts == 1
    assert await queue.depth() == aio.Depth(0, 0, 0, 0)


async def test_a_lease_lasts_as_long_as_the_work_and_no_longer(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create(visibility=3)
    # One consumer with room for two, because the queue may give a returned message to any consumer.
    async with queue.producer() as producer, queue.consumer(2) as consumer:
        await producer.publish("x")
        first = await anext(consumer)
        # Three times as long as the queue leases it.
        assert await consumer.receive(timeout=9) is None
        assert first.is_leased
        del first
        gc.collect()
        again = await asyncio.wait_for(anext(consumer), 10)
        assert again.attempts == 0
        await again.ack()


async def test_a_busy_worker_keeps_no_job_from_an_idle_one(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create()
    async with queue.producer() as producer:
        for job in range(8):
            await producer.publish(str(job))
    async with asyncio.timeout(30), queue.consumer() as slow, queue.consumer() as other, await anext(slow):
        for _ in range(7):
            await (await anext(other)).ack()


async def test_a_consumer_takes_as_many_as_are_asked_for_up_to_its_limit(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create()
    async with asyncio.timeout(30), queue.producer() as producer, queue.consumer(40) as consumer:
        await asyncio.gather(*(producer.publish("job") for _ in range(50)))
        taken = await asyncio.gather(*(anext(consumer) for _ in range(5)))
        assert (await queue.depth()).in_flight == 5
        taken += [await anext(consumer) for _ in range(35)]
        assert await consumer.receive(timeout=0.2) is None
        assert (await queue.depth()).in_flight == 40


async def test_dropped_producers_free_their_places(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create(partitions=1)

    async def once() -> None:
        await (await queue.producer()).publish("one")

    for _ in range(14):
        await asyncio.gather(*(once() for _ in range(300)))
    assert await published(client, name) == 4_200


async def test_a_frozen_node_is_not_asked(cluster: Cluster, client: aio.Client, name: str) -> None:
    frozen = cluster.endpoints[2]
    cluster.signal(2, signal.SIGSTOP)
    try:
        # Answered once the data shards and the meta shard have other leaders.
        await client.list_locks(name)
        await client.queue(name).create()
        for endpoints in [cluster.endpoints, cluster.endpoints[:1]] * 8:
            async with aio.connect(*endpoints) as other:
                assert other._nodes.candidates()[0] != frozen
    finally:
        cluster.signal(2, signal.SIGCONT)
        await asyncio.to_thread(cluster.wait_ready)


async def test_bad_input_is_refused(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    async with queue.consumer() as consumer:
        with pytest.raises(RefusedError, match="QUEUE_NOT_FOUND"):
            await anext(consumer)
    async with queue.producer() as producer:
        with pytest.raises(RefusedError, match="QUEUE_NOT_FOUND"):
            await producer.publish("x")
        with pytest.raises(InvalidArgumentError, match="1048577 bytes"):
            await producer.publish(bytes((1 << 20) + 1))


async def test_no_message_is_lost_or_stored_twice_when_nodes_die(
    cluster: Cluster, client: aio.Client, name: str
) -> None:
    queue = client.queue(name)
    await queue.create()
    count = 6_000
    seen: set[bytes] = set()

    async def produce() -> None:
        async with queue.producer() as producer:
            answers = []
            for at in range(count):
                answers.append(await producer.send(str(at)))
                if at % 20 == 0:
                    await asyncio.sleep(0.01)  # so that it lasts longer than the faults
            for answer in answers:
                await answer

    async def work(consumer: aio.Consumer) -> None:
        async for delivery in consumer:
            async with delivery:
                seen.add(delivery.data)
            if len(seen) == count:
                await consumer.close()

    async def consume() -> None:
        async with queue.consumer(64) as consumer:
            await asyncio.gather(*(work(consumer) for _ in range(64)))

    async def break_nodes() -> None:
        for at in range(3):
            await asyncio.to_thread(cluster.kill, at)
            await asyncio.to_thread(cluster.restart, at)

    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        for part in (produce, consume, break_nodes):
            tasks.create_task(part())
    assert seen == {str(at).encode() for at in range(count)}
    assert await published(client, name) == count


async def test_dead_letters_say_why_and_are_redriven_or_dropped_singly(client: aio.Client, name: str) -> None:
    failed, queue = client.queue(f"{name}-failed"), client.queue(name)
    await failed.create(partitions=1)
    await queue.create(partitions=1, max_deliveries=1, dead_letter_queue=failed.name)
    async with queue.producer() as producer, queue.consumer(1) as consumer:
        with pytest.raises(InvalidArgumentError, match="longer than its delay"):
            await producer.publish(Message("never", delay=3, ttl=3))
        for data in "abc":
            await producer.publish(data)
        with pytest.raises(KeyError):
            async with await anext(consumer):
                raise KeyError("customer")
        await (await anext(consumer)).reject(error="caf\udce9" + "€" * 1_000)
        await (await anext(consumer)).reject()
        async with asyncio.timeout(30):
            while len(letters := await failed.dead_letters()) < 3:  # noqa: ASYNC110 (nodes send no event)
                await asyncio.sleep(0.05)
        assert [letter.origin for letter in letters] == [
            aio.Origin(name, "MAX_DELIVERIES", 1, "KeyError: 'customer'"),
            aio.Origin(name, "REJECTED", 1, "caf\\udce9" + "€" * 338),
            aio.Origin(name, "REJECTED", 1, ""),
        ]
        await failed.delete_dead_letter(0, letters[0].sequence)
        with pytest.raises(RefusedError, match="DEAD_LETTER_NOT_FOUND"):
            await failed.redrive_dead_letter(0, letters[0].sequence)
        assert (await failed.redrive_dead_letter(0, letters[1].sequence)).messages == 1
        async with await anext(consumer) as again:
            assert (again.data, again.attempts, again.origin) == (b"b", 0, None)
    async with asyncio.timeout(30):
        while (await failed.depth()).moving:  # noqa: ASYNC110 (nodes send no event)
            await asyncio.sleep(0.05)
    assert await failed.purge_dead_letters() == 1
    assert await failed.redrive() == aio.Redriven(0, 0, 0)


async def test_a_worker_that_ends_in_its_handler_has_spent_a_try(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create(partitions=1, max_deliveries=2)
    async with queue.producer() as producer:
        await producer.publish("poison")

    async def work(*, has_block: bool) -> None:
        async with queue.consumer() as consumer:
            delivery = await anext(consumer)
            async with delivery if has_block else contextlib.nullcontext():
                raise SystemExit(3)

    for has_block in (False, True):
        with pytest.raises(SystemExit):
            await work(has_block=has_block)
    assert [(letter.attempts, letter.last_error) for letter in await queue.dead_letters()] == [(2, "SystemExit: 3")]
