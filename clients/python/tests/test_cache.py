"""Keys of the cache, while a node comes and goes."""

import asyncio

import pytest
from cluster import Cluster

from lockstep import RefusedError, aio


async def test_values_are_written_read_and_compared(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    with pytest.raises(RefusedError, match="NAMESPACE_NOT_FOUND"):
        await cache.get("alice")
    await cache.create(default_ttl=60)
    assert await cache.get("alice") is None
    first = await cache.put("alice", "blue", if_absent=True)
    assert first
    assert not await cache.put("alice", "red", if_absent=True)
    assert await cache.get("alice") == aio.Entry(b"blue", first.version)
    second = await cache.put("alice", "red", if_version=first.version, ttl=float("inf"))
    assert second.version > first.version
    assert not await cache.put("alice", "green", if_version=first.version)
    assert not await cache.delete("alice", if_value="blue")
    assert await cache.touch("alice", 30)
    assert await cache.delete("alice", if_version=(await cache.get("alice")).version)
    assert not await cache.delete("alice")
    with pytest.raises(ValueError, match="one condition"):
        await cache.put("alice", "x", if_absent=True, if_value="y")


async def test_a_full_namespace_refuses_or_evicts(client: aio.Client, name: str) -> None:
    refusing, evicting = client.cache(name), client.cache(name + "-lru")
    await refusing.create(max_bytes=100)
    with pytest.raises(RefusedError, match="NAMESPACE_FULL"):
        await refusing.put("key", "v" * 98)
    with pytest.raises(ValueError, match="eviction must be"):
        await evicting.create(max_bytes=100, eviction="lfu")
    await evicting.create(max_bytes=100, eviction="lru")
    for nth in range(40):
        assert await evicting.put(str(nth), "v" * 90)
    kept = [nth for nth in range(40) if await evicting.get(str(nth))]
    assert 39 in kept
    assert len(kept) <= 16  # one in each shard


async def test_each_increment_counts_once_when_a_node_dies(cluster: Cluster, client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create()
    done = 0

    async def count() -> None:
        nonlocal done
        while not killed.done():
            await cache.increment("visits")
            done += 1

    busy = client._nodes.candidates()[0]
    killed = asyncio.ensure_future(asyncio.to_thread(cluster.kill, cluster.endpoints.index(busy)))
    await asyncio.gather(*(count() for _ in range(8)))
    for _ in range(20):
        await cache.increment("visits")
        done += 1
    assert int((await cache.get("visits")).value) == done
    await asyncio.to_thread(cluster.restart, cluster.endpoints.index(busy))


async def test_the_settings_of_a_redis_reach_the_cluster(client: aio.Client, name: str) -> None:
    with pytest.raises(RefusedError, match="client_certificate: belongs to an address with rediss"):
        await client.cache(name).create(redis={"url": "redis://localhost", "client_key": "key"})
