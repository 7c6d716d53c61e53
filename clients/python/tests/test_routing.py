"""Where a client sends keys and messages."""

import asyncio

from lockstep import aio
from lockstep.connection.ring import Ring


async def test_a_writer_sends_each_key_to_its_home(client: aio.Client, name: str) -> None:
    cache, keys = client.cache(name), [f"key-{nth}" for nth in range(30)]
    await cache.create(spread=True)
    async with asyncio.timeout(60):
        while True:
            await cache.put_many(dict.fromkeys(keys[:15], "many"))
            for key in keys[15:]:
                await cache.put(key, "one")
            found = [await cache.inspect(key) for key in keys]
            holders = [[line.node for line in info.lines if line.state != "invalid"] for info in found]
            if holders == [[info.home] for info in found]:
                break
    assert len({info.home for info in found}) > 1
    assert [entry.value for entry in await cache.get_many(keys)] == [b"many"] * 15 + [b"one"] * 15


def test_the_ring_spreads_keys_over_all_shards() -> None:
    ring = Ring(8)
    assert {ring.shard_of_key(1, str(nth).encode()) for nth in range(1_000)} == set(range(1, 9))


async def test_a_few_producers_share_a_partition(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create()
    producers = [await queue.producer() for _ in range(8)]
    assert {(await producer.publish("x")).partition for producer in producers} == {0}
    for producer in producers:
        await producer.close()
