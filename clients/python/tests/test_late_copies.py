"""A copy of an administrative change that arrives late does not undo what came after it."""

import asyncio
import json
import subprocess
from pathlib import Path
from typing import Any

import grpc
import pytest
from cluster import Cluster
from proxy import DENIED, LOST, NO_LEADER, Proxy
from relay import RelayedCluster

from lockstep import LockstepError, RefusedError, Transaction, aio
from lockstep.connection.wire import CACHE, QUEUES, TOPICS, Method


def copy_of(proxy: Proxy, method: Method) -> tuple[str, bytes, Any]:
    """Return the last call of a method that has passed the proxy."""
    name = method.path.rpartition("/")[2]
    return method.path, proxy.requests[name][-1], tuple(proxy.metadata[name].items())


async def deliver(node: Cluster, path: str, request: bytes, metadata: Any) -> bytes:
    async with grpc.aio.insecure_channel(node.endpoints[0]) as channel:
        return await channel.unary_unary(path)(request, metadata=metadata)


@pytest.mark.parametrize("deleter", ["python", "lockstepctl"])
async def test_a_late_deletion_spares_the_next_queue(node: Cluster, proxy: Proxy, name: str, deleter: str) -> None:
    async with proxy.connect() as first, proxy.connect() as second:
        queue = second.queue(name)
        await queue.create(partitions=1)
        if deleter == "python":
            await first.queue(name).delete()
        else:
            ctl = Cluster.ctl.__get__(type("Proxied", (), {"endpoints": (proxy.address,)}))
            await asyncio.to_thread(ctl, "--only-endpoints", "queue", "rm", name)
        late = copy_of(proxy, QUEUES.DeleteQueue)
        await queue.create(partitions=1)
        await (await queue.producer()).publish("job")
        await deliver(node, *late)
        assert (await queue.depth()).ready == 1


async def test_a_late_purge_spares_later_messages(node: Cluster, proxy: Proxy, name: str) -> None:
    async with proxy.connect() as client:
        queue = client.queue(name)
        await queue.create(partitions=1)
        await queue.purge()
        await (await queue.producer()).publish("job")
        await deliver(node, *copy_of(proxy, QUEUES.Purge))
        assert (await queue.depth()).ready == 1


async def test_a_retry_gets_the_answer_that_was_lost(proxy: Proxy, name: str) -> None:
    async with proxy.connect() as client:
        queue = client.queue(name)
        await queue.create(partitions=1)
        await (await queue.producer()).publish("job")
        proxy.rules["Purge"] = {1: LOST}.get
        assert (await queue.purge(), proxy.calls["Purge"]) == (1, 2)


async def test_a_change_that_was_given_up_is_refused_after_the_next(node: Cluster, proxy: Proxy, name: str) -> None:
    async with proxy.connect() as client:
        topic = client.topic(name)
        await topic.create()
        proxy.rules["DeleteTopic"] = lambda _: DENIED
        with pytest.raises(RefusedError):
            await topic.delete()
        await topic.create()
        request = TOPICS.DeleteTopic.request(name=name).SerializeToString()
        with pytest.raises(grpc.aio.AioRpcError, match="answered or given up"):
            await deliver(node, TOPICS.DeleteTopic.path, request, tuple(proxy.metadata["DeleteTopic"].items()))
        assert (await topic.describe()).name == name


async def test_an_id_that_another_request_has_used_is_refused(node: Cluster, proxy: Proxy, name: str) -> None:
    async with proxy.connect() as client:
        await client.topic(name).create()
        path, _, metadata = copy_of(proxy, TOPICS.CreateTopic)
        other = TOPICS.CreateTopic.request(name=f"{name}-other").SerializeToString()
        with pytest.raises(grpc.aio.AioRpcError, match="belongs to another request"):
            await deliver(node, path, other, metadata)


@pytest.mark.parametrize("caller", ["python", "lockstepctl"])
async def test_a_deletion_that_has_timed_out_spares_what_another_client_publishes(
    node: Cluster, proxy: Proxy, name: str, caller: str
) -> None:
    async with proxy.connect(request_timeout=1) as first, proxy.connect() as second:
        queue = second.queue(name)
        await queue.create(partitions=1)
        proxy.rules["DeleteQueue"] = lambda _: NO_LEADER
        if caller == "python":
            with pytest.raises(LockstepError):
                await first.queue(name).delete()
        else:
            ctl = Cluster.ctl.__get__(type("Proxied", (), {"endpoints": (proxy.address,)}))
            with pytest.raises(subprocess.CalledProcessError):
                await asyncio.to_thread(ctl, "--only-endpoints", "queue", "rm", name)
        await (await queue.producer()).publish("job")
        request = QUEUES.DeleteQueue.request(name=name).SerializeToString()
        with pytest.raises(grpc.aio.AioRpcError, match="after its deadline"):
            await deliver(node, QUEUES.DeleteQueue.path, request, tuple(proxy.metadata["DeleteQueue"].items()))
        assert (await queue.depth()).ready == 1


async def test_a_transaction_that_has_timed_out_does_not_overwrite_a_later_put(
    node: Cluster, proxy: Proxy, name: str
) -> None:
    async with proxy.connect(request_timeout=1) as first, proxy.connect() as second:
        cache = second.cache(name)
        await cache.create(one_shard=True)
        proxy.delays["Transact"] = 60
        with pytest.raises(LockstepError):
            await first.cache(name).transact(Transaction().put("state", "pending"))
        await cache.put("state", "paid")
        with pytest.raises(grpc.aio.AioRpcError, match="after its deadline"):
            await deliver(node, *copy_of(proxy, CACHE.Transact))
        assert (await cache.get("state")).value == b"paid"


async def test_a_transaction_does_not_reach_the_leader_after_its_deadline(tmp_path: Path) -> None:
    cluster = RelayedCluster(tmp_path)
    try:
        cluster.ctl("cache", "ns", "create", "orders", "--one-shard")
        status = json.loads(cluster.ctl("status", "-o", "json"))
        name = next(it["name"] for it in status["nodes"] if it["node_id"] == status["shards"][-1]["leader"])
        home = int(name.removeprefix("node-")) - 1
        follower = (home + 1) % 3
        async with (
            aio.connect(cluster.endpoints[follower], only_endpoints=True, request_timeout=0.25) as hasty,
            aio.connect(cluster.endpoints[home], only_endpoints=True) as other,
        ):
            late, cache, link = hasty.cache("orders"), other.cache("orders"), cluster.relays[follower, home]
            await cache.transact(Transaction().put("state", "new"))
            await late.transact(Transaction().put("state", "new"))
            # Less than a change without a deadline may take.
            link.delay = 0.9
            with pytest.raises(LockstepError):
                await late.transact(Transaction().put("state", "pending"))
            await cache.transact(Transaction().put("state", "paid"))
            link.drain()
            await late.transact(Transaction().put("behind", "it"))
            assert (await cache.get("state")).value == b"paid"
    finally:
        cluster.stop()


async def test_a_client_that_knows_no_clock_of_the_cluster_is_told_one(proxy: Proxy, name: str) -> None:
    async with proxy.connect() as client:
        client._nodes._clock.hear("0:0")
        await client.topic(name).create()
        assert proxy.calls["CreateTopic"] == 2
