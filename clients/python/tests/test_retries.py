"""Attempt timeouts, follow-ups, and the manual's handler that is safe to repeat."""

import asyncio
import json
import re
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import Depth, LeaseLostError, Message, RefusedError, aio

RECIPE = Path(__file__).parents[3] / "docs/use/idempotent-handlers.md"


@pytest.fixture
def blocking(cluster: Cluster) -> Iterator[lockstep.Client]:
    with lockstep.connect(*cluster.endpoints) as client:
        yield client


def test_the_recipe_outlasts_the_id_window(blocking: lockstep.Client, name: str) -> None:
    ledger, unpaid, paid = blocking.cache(name), blocking.queue(name), blocking.queue(f"{name}/paid")
    ledger.create(one_shard=True)
    for queue in (unpaid, paid):
        queue.create(id_window=1)
    source = re.search(r"^def pay.*?\n\n\n", RECIPE.read_text(), re.DOTALL | re.MULTILINE)[0]
    recipe = {"json": json, "lockstep": lockstep, "ledger": ledger}
    exec(source.replace("paid-orders", paid.name), recipe)
    stop, order = threading.Event(), b'{"id": 7, "price": 30}'

    def fail_after_the_work(delivery: lockstep.Delivery) -> None:
        recipe["pay"](delivery)
        producer.publish(Message("by its id", id="7"))
        if delivery.attempts < 2:
            raise OSError("the worker dies")
        stop.set()

    unpaid.producer().publish(order)
    with paid.producer() as producer:
        unpaid.work(fail_after_the_work, stop=stop)
    until("the follow-up has arrived", lambda: unpaid.depth().follow_ups == 0)
    stored = [seen.message.data for seen in paid.peek()]
    assert (ledger.get("revenue").value, stored.count(order), unpaid.depth()) == (b"30", 1, Depth(0, 0, 0, 0))
    assert stored.count(b"by its id") > 1, "the retries did not outlast the id window"


async def test_a_task_that_hangs_is_cancelled_and_its_key_goes_on(client: aio.Client, name: str) -> None:
    queue, stop = client.queue(name), asyncio.Event()

    async def handle(delivery: aio.Delivery) -> None:
        if delivery.data == b"hangs":
            await asyncio.Future()
        stop.set()

    await queue.create(attempt_timeout=2, max_deliveries=1)
    async with queue.producer() as producer:
        for data in ("hangs", "next"):
            await producer.publish(Message(data, key="k"))
    await asyncio.wait_for(queue.work(handle, concurrency=1, stop=stop), 60)
    assert [(it.message.data, it.last_error) for it in await queue.dead_letters()] == [
        (b"hangs", "the attempt timed out")
    ]


def test_a_thread_that_hangs_keeps_no_message_from_others(blocking: lockstep.Client, name: str) -> None:
    queue = blocking.queue(name)
    queue.create(partitions=1, attempt_timeout=2, max_deliveries=1)
    with queue.producer() as producer, queue.consumer(1) as consumer:
        producer.publish("hangs")
        hung = consumer.receive()
        until("the attempt has failed", lambda: queue.depth().dead)
        with pytest.raises(LeaseLostError):
            hung.ack()
        producer.publish("next")
        with queue.consumer() as other, other.receive(60) as delivery:
            assert delivery.data == b"next"
        producer.publish("last")
        with consumer.receive(60) as delivery:
            assert delivery.data == b"last"
    assert queue.describe().totals.delivered == 3


def test_a_message_that_only_waits_in_a_consumer_is_not_blamed(blocking: lockstep.Client, name: str) -> None:
    queue = blocking.queue(name)
    queue.create(partitions=1, attempt_timeout=3, max_deliveries=1, count_timeouts=True)
    queue.producer().publish("job")
    with queue.consumer() as consumer:
        until("it is fetched", lambda: queue.depth().in_flight)
        until("it is given back", lambda: queue.depth() == Depth(1, 0, 0, 0), limit=10)
        assert consumer.receive(60).attempts == 0


def test_a_message_that_has_waited_comes_again_with_its_whole_time(blocking: lockstep.Client, name: str) -> None:
    queue = blocking.queue(name)
    queue.create(partitions=1, attempt_timeout=5)
    queue.producer().publish("job")
    with queue.consumer() as consumer:
        until("it is fetched", lambda: queue.depth().in_flight)
        fetched = queue.peek()[0].age
        until("a fifth of its time is over", lambda: queue.peek()[0].age > fetched + 1)
        delivery = consumer.receive(60)
        assert (delivery.attempts, delivery.age > 1) == (0, True)


def test_large_follow_ups_are_sent_in_several_requests(blocking: lockstep.Client, name: str) -> None:
    queue, target = blocking.queue(name), blocking.queue(f"{name}/next")
    for each in (queue, target):
        each.create(partitions=1)
    with queue.producer() as producer, queue.consumer() as consumer:
        for _ in range(8):
            producer.publish("job")
        batch = consumer.receive_many(8, linger=60)
        for delivery in batch:
            delivery.set_follow_up(target.name, bytes(1 << 20))
        consumer.ack_many(batch)
        with pytest.raises(LeaseLostError):
            batch[0].set_follow_up(target.name, "too late")
    until("all have arrived", lambda: target.depth().ready == 8)
    target.delete()


@pytest.mark.parametrize(("target", "reason"), [("nowhere", "QUEUE_NOT_FOUND"), ("", "INVALID_ARGUMENT")])
def test_a_refused_follow_up_fails_the_try(blocking: lockstep.Client, name: str, target: str, reason: str) -> None:
    queue = blocking.queue(name)
    queue.create(max_deliveries=1)
    queue.producer().publish("job")
    with queue.consumer() as consumer, pytest.raises(RefusedError, match=reason), consumer.receive() as delivery:
        delivery.set_follow_up(target, "next")
    assert queue.depth() == Depth(0, 0, 0, 1)
