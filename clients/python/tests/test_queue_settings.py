"""Looking at queues and changing them, and taking messages in batches."""

import pytest
from cluster import Cluster

import lockstep
from lockstep import InvalidArgumentError, Message, RefusedError, aio
from lockstep.connection.wire import QUEUES, Method


def test_a_queue_is_changed_listed_peeked_and_purged(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        queue = client.queue(name)
        queue.create(partitions=2, overflow="drop-oldest", max_length=50, id_window=60)
        before = queue.describe().queue
        queue.create(**before.settings)
        after = queue.update(visibility=5, max_deliveries=3)
        assert after.settings == before.settings | {"visibility": 5, "max_deliveries": 3}
        assert (after.settings["overflow"], after.settings["id_window"]) == ("drop-oldest", 60)
        assert client.list_queues(name).items == [after]
        with pytest.raises(RefusedError, match="OTHER_REVISION"):
            queue.update(if_revision=before.revision, max_length=7)
        with pytest.raises(InvalidArgumentError, match="no setting 'length'"):
            queue.update(length=7)

        queue.pause()
        with queue.producer() as producer:
            for nth in range(12):
                producer.publish(Message(str(nth), key=str(nth), delay=600 * (nth == 0)))
        seen = queue.peek(100)
        assert sorted((int(it.message.data), it.state) for it in seen) == [(0, "delayed")] + [
            (nth, "ready") for nth in range(1, 12)
        ]
        rest = queue.peek(100, partition=seen[0].partition, after=seen[0].sequence)
        assert [it.sequence for it in rest] == [it.sequence for it in seen[1:] if it.partition == seen[0].partition]
        assert len(queue.peek()) == 10
        info = queue.describe()
        assert (info.queue.settings["paused"], info.totals.published, len(info.partitions)) == (True, 12, 2)
        assert info.depth.bytes == sum(partition.depth.bytes for partition in info.partitions) > 0
        with pytest.raises(RefusedError, match="QUEUE_NOT_EMPTY"):
            queue.delete(if_empty=True)
        queue.resume()
        assert (queue.describe().queue.settings["paused"], queue.purge()) == (False, 12)
        queue.delete(if_empty=True)


async def test_retention_and_labels_outlast_other_changes(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    wanted = {"retention": 600, "count_timeouts": True, "labels": {"team": "shop"}, "max_deliveries": aio.UNLIMITED}
    wanted |= {"min_backoff": 2, "max_backoff": 3, "attempt_timeout": 60, "dead_letters_block_key": True}
    await queue.create(**wanted)
    await queue.create(max_deliveries=aio.UNLIMITED)
    settings = (await queue.update(max_length=5)).settings
    assert settings | wanted == settings
    assert (await queue.update(labels={}, retention=0)).settings == settings | {"labels": {}, "retention": 0}
    await (await queue.producer()).publish("job")
    async with queue.consumer() as consumer:
        delivery = await consumer.receive()
        assert (await queue.purge(), await queue.purge(in_flight=True)) == (0, 1)
        with pytest.raises(lockstep.LeaseLostError):
            await delivery.ack()


def test_messages_are_taken_and_acknowledged_in_batches(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        queue = client.queue(name)
        queue.create(partitions=1)
        with queue.producer() as producer:
            for nth in range(11):
                producer.publish(str(nth))
        with queue.consumer(6) as consumer:
            for limit, expected in ((4, range(4)), (100, range(4, 10))):
                batch = consumer.receive_many(limit, linger=60)
                assert [int(delivery.data) for delivery in batch] == list(expected)
                assert [(it.partition, it.sequence - batch[0].sequence) for it in batch] == [
                    (0, nth) for nth in range(len(batch))
                ]
                consumer.ack_many(batch)
            (last,) = consumer.receive_many(4)
            assert (last.data, last.age > 0) == (b"10", True)
            (seen,) = queue.consumers()
            assert (seen.in_flight, seen.address.partition(":")[0], seen.polls) == (1, "127.0.0.1", False)
            last.ack()
            assert consumer.receive_many(4, timeout=0.05) == []
        assert queue.describe().totals.acknowledged == 11


async def test_a_call_that_an_older_node_lacks_says_what_to_do(client: aio.Client) -> None:
    newer = Method("/lockstep.queue.v1.QueueService/Newer", QUEUES.Purge.request, QUEUES.Purge.response)
    with pytest.raises(RefusedError, match=r"older release.*upgrade the cluster \(UNIMPLEMENTED\)"):
        await client._nodes.call(newer, newer.request())


async def test_protection_from_deletion_lasts_until_it_is_turned_off(client: aio.Client, name: str) -> None:
    queue, cache = client.queue(name), client.cache(name)
    for kept, delete in ((queue, queue.delete), (cache, cache.delete_namespace)):
        await kept.create(deletion_protection=True)
        await kept.create()
        assert (await kept.update(max_bytes=1 << 20)).settings["deletion_protection"]
        with pytest.raises(RefusedError, match="DELETION_PROTECTED"):
            await delete(force=True)
        await kept.update(deletion_protection=False)
        await delete()
