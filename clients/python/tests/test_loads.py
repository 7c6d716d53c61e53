"""`get_or_load` runs one loader for all processes."""

import asyncio
import contextvars
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Cluster, until
from deployment import Deployment
from programs import options_of

import lockstep
from lockstep import InvalidArgumentError, LockTimeoutError, aio
from lockstep.caches import load_lease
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
    assert not client._loads.flights


async def test_a_loader_that_fails_is_cancelled_or_is_overtaken_stores_nothing(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create()
    began = asyncio.Event()

    async def hang() -> str:
        began.set()
        return await asyncio.Future()

    async def fail() -> str:
        raise ConnectionError("the database is down")

    async def number() -> int:
        return 7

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
        await cache.get_or_load("key", number)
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


async def arrived(client: aio.Client, namespace: str, callers: int) -> None:
    while client._loads.flights[lock_name(namespace, b"key")].arrivals < callers:  # noqa: ASYNC110 - no event tells
        await asyncio.sleep(0.01)


def test_what_cannot_be_stored_is_returned(cluster: Cluster, name: str, caplog: pytest.LogCaptureFixture) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        cache = client.cache(name)
        with pytest.raises(lockstep.RefusedError, match="NAMESPACE_NOT_FOUND"):
            cache.get_or_load("key", lambda: "value")
        cache.create(max_bytes=1_000)
        for value in (bytes(1_100_000), bytes(2_000), None):
            assert cache.get_or_load("key", lambda value=value: value) == value
        assert (cache.scan().items, cache.describe().keys) == ([], 0)
        assert caplog.text.count("not cached") == 1
        with pytest.raises(InvalidArgumentError, match="ttl"):
            cache.get_or_load("key", lambda: "value", ttl=0)


async def test_waiters_share_a_failure_and_other_clients_load_side_by_side(
    cluster: Cluster, client: aio.Client, name: str
) -> None:
    await client.cache(name).create()
    side_by_side, loads = asyncio.Barrier(2), 0

    async def fail() -> str:
        nonlocal loads
        loads += 1
        if loads > 1:
            await side_by_side.wait()
            raise ConnectionError
        while len((await client.get_lock(lock_name(name, b"key"))).waiters) != 2:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.02)
        for one in (client, second, third):
            await arrived(one, name, 4)
        raise ConnectionError

    async with aio.connect(*cluster.endpoints) as second, aio.connect(*cluster.endpoints) as third:
        calls = [one.cache(name).get_or_load("key", fail) for one in (client, second, third) * 4]
        errors = await asyncio.wait_for(asyncio.gather(*calls, return_exceptions=True), 60)
    assert (list(map(type, errors)), loads) == ([ConnectionError] * 12, 3)


@pytest.mark.parametrize("policy", ["back", "through", "back-local"])
async def test_a_delete_voids_a_load(cluster: Cluster, client: aio.Client, name: str, policy: str) -> None:
    cache, later = client.cache(name), []
    await cache.create(write_policy=policy)

    async def new() -> str:
        return "new"

    async def old() -> str:
        async with aio.connect(cluster.endpoints[0], only_endpoints=True) as other:
            assert not await other.cache(name).delete("key")
        later.append(asyncio.create_task(cache.get_or_load("key", new), context=contextvars.Context()))
        await arrived(client, name, 2)
        return "old"

    assert (await cache.get_or_load("key", old), await later[0]) == (b"old", b"new")
    assert (await cache.get("key")).value == b"new"


def test_a_delete_by_any_protocol_voids_a_load(deployment: Deployment) -> None:
    host, port = deployment.redis_address.split(":")
    with (
        lockstep.connect(deployment.endpoint, **options_of(deployment, deployment.admin)) as client,
        deployment.tls.wrap_socket(socket.create_connection((host, int(port))), server_hostname=host) as connection,
        connection.makefile("rb") as replies,
    ):

        def redis(command: str) -> bytes:
            connection.sendall(f"{command}\r\n".encode())
            return replies.readline().strip()

        user = deployment.user("redis", "cache use redis-0")
        cache = client.cache("redis-0")
        assert (redis(f"AUTH {user.token}"), redis("DEL key")) == (b"+OK", b":0")  # creates the namespace
        assert deployment.ctl("cache", "ns", "declare", "redis-0") == "redis-0 exists\n"
        for command, reply in (("DEL key", b":0"), ("UNLINK other key", b":0"), ("GETDEL key", b"$-1")):
            assert (cache.get_or_load("key", lambda command=command: redis(command)), cache.get("key")) == (reply, None)
        cache.get_or_load("key", lambda: str(cache.transact(lockstep.Transaction().delete("key"))))
        assert cache.get("key") is None
        assert cache.get_or_load("key", lambda: redis("DEL other")) == cache.get("key").value


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_long_load_renews_its_mark_unless_that_is_void(
    client: aio.Client, name: str, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    cache, marks, mark = client.cache(name), asyncio.Queue(), load_lease.LoadLease.mark
    await cache.create()

    async def counted(lease: load_lease.LoadLease) -> bool:
        marks.put_nowait(is_marked := await mark(lease))
        return is_marked

    async def load() -> str:
        assert [await marks.get() for _ in range(3)] == [True] * 3
        if is_deleted:
            await cache.delete("key")
            while await marks.get():
                pass
        return "value"

    monkeypatch.setattr(load_lease, "_RENEWAL", 0.01)
    monkeypatch.setattr(load_lease.LoadLease, "mark", counted)
    assert await cache.get_or_load("key", load) == b"value"
    assert (await cache.get("key") is None) == is_deleted


async def test_a_loader_may_ask_for_its_own_key(cluster: Cluster, client: aio.Client, name: str) -> None:
    await client.cache(name).create()
    read = client.cache(name).get_or_load
    assert await read("a", lambda: read("a", lambda: asyncio.sleep(0, "row"), timeout=30)) == b"row"
    with lockstep.connect(*cluster.endpoints) as blocking:
        cache = blocking.cache(name)
        assert cache.get_or_load("b", lambda: cache.get_or_load("b", lambda: "row", timeout=30)) == b"row"
        assert [row.key for row in cache.scan()] == [b"a", b"b"]


@pytest.mark.parametrize(("first_shares", "others_share"), [(False, False), (True, False), (False, True)])
async def test_an_error_that_is_not_shared_reaches_only_its_caller(
    client: aio.Client, name: str, first_shares: bool, others_share: bool
) -> None:
    cache, began, loads = client.cache(name), asyncio.Event(), []
    await cache.create()

    async def fail() -> str:
        began.set()
        await arrived(client, name, 20)
        raise ConnectionError

    async def load() -> str:
        loads.append("row")
        return "row"

    first = asyncio.create_task(cache.get_or_load("key", fail, share_errors=first_shares))
    await began.wait()
    others = [cache.get_or_load("key", load, share_errors=others_share) for _ in range(19)]
    assert (await asyncio.gather(*others), loads) == ([b"row"] * 19, ["row"])
    with pytest.raises(ConnectionError):
        await first


@pytest.mark.parametrize(("options", "failures"), [({}, 4), ({"share_errors": False}, 1)])
def test_threads_share_an_error_by_default(
    cluster: Cluster, name: str, options: dict[str, bool], failures: int
) -> None:
    loads = []

    def fail_once() -> str:
        loads.append("row")
        if len(loads) > 1:
            return "row"
        until("all wait", lambda: client.inner._loads.flights[lock_name(name, b"key")].arrivals == 4)
        raise ConnectionError

    with lockstep.connect(*cluster.endpoints) as client, ThreadPoolExecutor(4) as pool:
        client.cache(name).create()
        calls = [pool.submit(client.cache(name).get_or_load, "key", fail_once, **options) for _ in range(4)]
        assert sum(isinstance(call.exception(60), ConnectionError) for call in calls) == failures


async def test_a_key_that_keeps_changing_is_loaded_but_not_stored(
    client: aio.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache = client.cache(name)
    await cache.create()
    mark = load_lease.LoadLease.mark

    async def mark_while_it_has_a_value(lease: load_lease.LoadLease) -> bool:
        await cache.put("key", "passing")
        is_marked = await mark(lease)
        await cache.delete("key")
        return is_marked

    async def load() -> str:
        return "blue"

    monkeypatch.setattr(load_lease.LoadLease, "mark", mark_while_it_has_a_value)
    assert await cache.get_or_load("key", load) == b"blue"
    assert await cache.get("key") is None
