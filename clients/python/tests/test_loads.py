"""`get_or_load` runs one loader for all processes."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import InvalidArgumentError, LockTimeoutError, aio
from lockstep.caches.load import lock_name

HANGING_LOADER = """
import sys, time, lockstep
def load():
    print("loading", flush=True)
    time.sleep(600)
lockstep.connect(sys.argv[1]).cache(sys.argv[2]).get_or_load("key", load)
"""


def test_the_lock_name_is_that_of_the_rust_client() -> None:
    assert lock_name("users", b"abc") == "cache-load/users/ba7816bf8f01cfea414140de5dae2223"


async def test_callers_of_several_clients_share_one_load(cluster: Cluster, client: aio.Client, name: str) -> None:
    await client.cache(name).create()
    loads = 0

    async def load() -> str:
        nonlocal loads
        loads += 1
        # The other clients wait with one caller each.
        while len((await client.get_lock(lock_name(name, b"key"))).waiters) != 2:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.02)
        return "blue"

    async with aio.connect(*cluster.endpoints) as second, aio.connect(*cluster.endpoints) as third:
        calls = [one.cache(name).get_or_load("key", load, ttl=600) for one in (client, second, third) * 20]
        assert await asyncio.wait_for(asyncio.gather(*calls), 60) == [b"blue"] * 60
    assert loads == 1
    assert await client.cache(name).ttl("key") <= 600
    assert not client._loads.local_locks


async def test_a_loader_that_fails_is_cancelled_or_is_overtaken_stores_nothing(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create()
    began = asyncio.Event()

    async def hang() -> str:
        began.set()
        return await asyncio.Future()

    async def fail() -> str:
        raise ConnectionError("the database is down")

    async def forget() -> None:
        pass

    async def overtaken() -> str:
        await cache.put("key", "new")
        return "old"

    hanging = asyncio.create_task(cache.get_or_load("key", hang))
    await began.wait()
    with pytest.raises(LockTimeoutError):
        await cache.get_or_load("key", fail, timeout=0.05)
    hanging.cancel()
    with pytest.raises(ConnectionError, match="database"):
        await cache.get_or_load("key", fail, timeout=60)
    with pytest.raises(InvalidArgumentError, match="loader returns"):
        await cache.get_or_load("key", forget)
    assert await cache.get_or_load("key", overtaken) == b"new"


async def test_a_loader_that_lost_its_lock_stores_nothing(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create()

    async def lose() -> str:
        await (await client._loads.session()).close()
        return "old"

    async def load() -> str:
        return "new"

    assert await cache.get_or_load("key", lose) == b"old"
    assert await cache.get_or_load("key", load) == b"new"


def test_one_waiter_takes_over_when_the_loader_is_killed(cluster: Cluster, name: str) -> None:
    loaders = []

    def load() -> str:
        loaders.append(threading.current_thread().name)
        return "green"

    with lockstep.connect(*cluster.endpoints) as client, ThreadPoolExecutor(4, "caller") as pool:
        cache = client.cache(name)
        cache.create()
        command = [sys.executable, "-c", HANGING_LOADER, cluster.endpoints[0], name]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as first:
            try:
                assert first.stdout.readline() == b"loading\n"
                values = [pool.submit(cache.get_or_load, "key", load) for _ in range(4)]
                until("a waiter", lambda: client.get_lock(lock_name(name, b"key")).waiters)
                assert loaders == []
            finally:
                first.kill()
        assert [value.result(60) for value in values] == [b"green"] * 4
    assert [loader.partition("_")[0] for loader in loaders] == ["caller"]
