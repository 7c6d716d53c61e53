"""Several keys of the cache at once."""

import asyncio

import pytest

from lockstep import RefusedError, aio


async def test_a_transaction_takes_effect_whole_or_not_at_all(client: aio.Client, name: str) -> None:
    seats = client.cache(name)
    await seats.create(one_shard=True)
    assert (await seats.update(default_ttl=600)).settings["one_shard"]
    free = await seats.put("free", "2")
    booking = aio.Transaction().if_version("free", free.version).if_absent("seat")
    booking.put("seat", "alice", ttl=60).increment("free", -1).get("seat").get("none").delete("none").touch(
        "free", None
    )
    done = await seats.transact(booking)
    seat = await seats.get("seat")
    assert done
    assert done.results[:4] == [aio.Written(True, seat.version), 1, seat, None]
    assert [bool(written) for written in done.results[4:]] == [False, True]
    assert 0 < await seats.ttl("seat") <= 60
    assert await seats.transact(booking) == aio.Transacted(False, [0, 1], [])
    with pytest.raises(RefusedError, match="NOT_A_NUMBER"):
        await seats.transact(aio.Transaction().delete("free").increment("seat"))
    assert (await seats.get("free")).value == b"1"


async def test_a_stale_fence_refuses_only_its_own_writes(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create(one_shard=True)
    async with client.lock(name) as first:
        assert await cache.transact(aio.Transaction().fence(first).put("a", "first"))
    with pytest.raises(RefusedError, match="STALE_TOKEN"):
        await cache.transact(aio.Transaction().fence(first).delete("a"))
    with pytest.raises(TypeError, match="fence must be a lock"):
        await cache.delete("a", fence=first.token)
    async with client.lock(name) as second:
        # Enough rounds for them to share the messages of a stream.
        for count in range(1, 11):
            fences = {"stale": first, "held": aio.Fence(name, second.token), "none": None}
            writes = (cache.increment(key, fence=fence) for key, fence in fences.items())
            stale, *others = await asyncio.gather(*writes, return_exceptions=True)
            assert (stale.reason, others) == ("STALE_TOKEN", [count, count])
    assert ((await cache.get("a")).value, await cache.get("stale")) == (b"first", None)
