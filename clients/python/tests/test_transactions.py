"""Several keys of the cache at once."""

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
