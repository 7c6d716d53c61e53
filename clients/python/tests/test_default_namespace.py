"""A namespace that names no placement lives in one shard, and takes later settings as a spread one does."""

from pathlib import Path

import pytest
from cluster import Cluster

from lockstep import RefusedError, Transaction, aio

SHARDS = 8
LIMIT = 10_000
PAIR = Transaction().put("a", "1").put("b", "2")


async def room(cache: aio.Cache) -> int:
    """How many values of a tenth of the limit fit, key included."""
    for count in range(1_000):
        try:
            await cache.put(f"{count:03}", bytes(LIMIT // 10 - 3))
        except RefusedError as error:
            if error.reason != "NAMESPACE_FULL":
                raise
            return count
    raise AssertionError("it has no limit")


async def test_it_has_transactions_unless_it_is_spread(client: aio.Client, name: str) -> None:
    plain = client.cache(name)
    await plain.create()
    assert await plain.transact(PAIR)
    for at, settings in enumerate([{"spread": True}, {"max_bytes": LIMIT}]):
        spread = client.cache(f"{name}-{at}")
        assert (await spread.declare(**settings)).settings["spread"]
        with pytest.raises(RefusedError, match="NOT_ONE_SHARD"):
            await spread.transact(PAIR)
    await client.cache(f"{name}-0").create()
    with pytest.raises(RefusedError, match="is fixed"):
        await plain.update(spread=True)


async def test_it_takes_back_local_later_and_shows_its_writes(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create()
    await cache.update(write_policy="back-local", write_back_delay=10)
    await cache.put("key", "uncommitted")
    assert [entry.key for entry in (await cache.scan()).items] == [b"key"]
    await cache.update(write_policy="back")


async def test_a_later_limit_counts_for_each_shard_also_after_a_restore(tmp_path: Path) -> None:
    backup, found = str(tmp_path / "backup"), []
    for step in ("save", "restore"):
        (directory := tmp_path / step).mkdir()
        cluster = Cluster(directory, 1, {"SHARDS": str(SHARDS)})
        try:
            async with aio.connect(*cluster.endpoints) as client:
                cache = client.cache("limited")
                if step == "save":
                    await cache.create()
                    await cache.update(max_bytes=LIMIT)
                cluster.ctl("backup", step, backup)
                found.append(await room(cache))
        finally:
            cluster.stop()
    assert found == [10 * SHARDS] * 2
