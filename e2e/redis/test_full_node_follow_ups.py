"""On a node that a database has filled, follow-ups neither take the last memory nor stop a queue that drains."""

import asyncio
import itertools
from collections.abc import Callable, Iterator
from pathlib import Path

import lockstep
import pytest
from cluster import Cluster
from lockstep import aio

from test_full_node import fill
from wire import Wire

MESSAGES = 50_000
BATCH = 500
# Far longer than a batch takes, unless the node holds it back.
PATIENCE = 10
# With it, the jobs take more memory than the full node has left.
TTL = 3_600


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Cluster]:
    small = Cluster(tmp_path, 1, {"SHARDS": "1", "MEMORY_MIB": "128"}, front_ends=True)
    yield small
    small.stop()


def fill_behind_jobs(node: Cluster, partitions: int) -> None:
    with lockstep.connect(*node.endpoints) as client:
        client.queue("jobs").create(partitions=partitions)
        client.queue("stuck").create(partitions=1, max_length=1)
        client.queue("neighbour").create(partitions=1)
        with client.queue("jobs").producer() as producer:
            for number in range(MESSAGES):
                producer.send(lockstep.Message("job", key=str(number), ttl=TTL))
    wire = Wire(node.redis_addresses[0])
    # The second database goes beyond the soft limit, so a few finished jobs do not end the shortage.
    for database in (0, 1):
        wire("SELECT", database)
        fill(wire, lambda page: ("RPUSH", f"fill-{page}", *["x" * 1_000] * 100))


async def work(node: Cluster, target: str, follow_up: Callable[[int], lockstep.Message], most: int) -> int:
    """Acknowledge jobs with follow-ups until `most` are done, or the node holds them back. Return how many are done."""
    done, numbers = 0, itertools.count()
    async with aio.connect(*node.endpoints) as client, client.queue("jobs").consumer(concurrency=BATCH) as consumer:
        while done < most and (batch := await consumer.receive_many(BATCH, timeout=PATIENCE)):
            for delivery in batch:
                delivery.set_follow_up(target, follow_up(next(numbers)))
            try:
                await asyncio.wait_for(consumer.ack_many(batch), PATIENCE)
            except TimeoutError:
                break
            done += len(batch)
    return done


def test_follow_ups_that_pile_up_leave_memory_to_a_neighbour(node: Cluster) -> None:
    fill_behind_jobs(node, partitions=64)
    done = asyncio.run(
        work(node, "stuck", lambda n: lockstep.Message("next", key=f"{n:0250}", id=f"{n:0250}"), MESSAGES)
    )
    assert 0 < done < MESSAGES
    with lockstep.connect(*node.endpoints) as client, client.queue("neighbour").producer() as producer:
        producer.publish("hello")


def test_a_queue_that_may_not_grow_takes_its_own_follow_ups(node: Cluster) -> None:
    fill_behind_jobs(node, partitions=1)
    assert asyncio.run(work(node, "jobs", lambda _: lockstep.Message("again", ttl=TTL), 5_000)) >= 5_000
