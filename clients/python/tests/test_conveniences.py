"""Pages, durations, and what the package says of itself."""

import pickle
import tomllib
from datetime import timedelta
from pathlib import Path

import pytest
from cluster import Cluster

import lockstep
from lockstep import aio

PACKAGE = Path(__file__).parents[1]


def test_the_version_and_the_licence_are_the_projects() -> None:
    assert lockstep.__version__ == tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]["version"]
    assert (PACKAGE / "LICENSE").read_text() == (PACKAGE / "../../LICENSE").read_text()


async def test_iterating_fetches_all_pages(cluster: Cluster, client: aio.Client, name: str) -> None:
    cache, keys = client.cache(name), [b"a%d" % nth for nth in range(7)]
    await cache.create()
    await cache.put_many(dict.fromkeys([*keys, b"b"], "value"))
    page = await cache.scan("a", page_size=2)
    assert [row.key async for row in page] == keys
    assert pickle.loads(pickle.dumps(page)) == page
    with pytest.raises(TypeError, match="async for"):
        list(page)
    with lockstep.connect(*cluster.endpoints) as blocking, blocking.session() as session:
        assert [row.key for row in blocking.cache(name).scan("a", page_size=2)] == keys
        with session.lock(*(names := [f"{name}/{nth}" for nth in range(3)])):
            assert [lock.name for lock in blocking.list_locks(name, page_size=1)] == names


def test_a_duration_may_be_a_timedelta(cluster: Cluster, name: str) -> None:
    minute, moment = timedelta(minutes=1), timedelta(milliseconds=1)
    with lockstep.connect(*cluster.endpoints, request_timeout=minute) as client, client.session(ttl=minute) as session:
        with session.lock(name, shared=True, timeout=minute) as lock:
            lock.upgrade(minute)
            assert (lock.wait_lost(moment), session.wait_lost(moment)) == (False, False)
            with pytest.raises(lockstep.LockTimeoutError):
                client.lock(name, timeout=moment)
        cache, queue = client.cache(name), client.queue(name)
        assert cache.declare(default_ttl=minute).settings["default_ttl"] == 60
        cache.get_or_load("key", lambda: "value", ttl=60 * minute, timeout=minute)
        assert 3_000 < cache.ttl("key") <= 3_600
        with pytest.raises(lockstep.InvalidArgumentError, match="0 or more"):
            cache.put("key", "value", ttl=-minute)
        queue.create(visibility=minute, retention=60 * minute)
        assert lockstep.Message("job", delay=minute) == lockstep.Message("job", delay=60)
        queue.producer().publish(lockstep.Message("job", delay=moment))
        with queue.consumer() as consumer:
            consumer.receive(minute).nack(moment)
            assert [job.attempts for job in consumer.receive_many(2, minute, linger=moment)] == [1]
