"""The near cache never shows an old value."""

import asyncio
import gc
import os
import signal
import threading
from typing import Any

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import RefusedError, aio
from lockstep.caches.copies import Copies, cost
from lockstep.connection.wire import cache as messages


def events(*each: dict[str, Any]) -> Any:
    return messages.BorrowResponse(events=each)


def lent(key: int) -> dict[str, Any]:
    return {"lent": {"loan": {"key": bytes([key]), "number": key}}}


def test_a_copy_ends_with_its_lease_its_recall_or_its_stream() -> None:
    copies = Copies(1 << 20)

    def hits(now: int) -> list[bool]:
        return [copies.hit(now, bytes([key])) is not None for key in (1, 2)]

    copies.apply(events(lent(1), lent(2)))
    assert hits(0) == [False, False]
    copies.apply(events({"leased_until_ms": 10}))
    assert (hits(9), hits(10)) == ([True, True], [False, False])
    copies.apply(events({"recalled": lent(1)["lent"]["loan"]}, {"leased_until_ms": 20}))
    assert (hits(19), list(copies.returns)) == ([False, True], [(b"\x01", 1)])
    with pytest.raises(RefusedError, match="does not know"):
        copies.apply(events({}))
    assert hits(19) == [False, False]


def test_copies_that_nobody_reads_make_room_and_are_returned() -> None:
    capacity = 3 * cost(b"k", None)
    copies = Copies(capacity)
    copies.apply(events({"leased_until_ms": 1}))
    for key in range(6):
        copies.apply(events(lent(key)))
        assert copies.hit(0, b"\x00")
    assert ([number for _, number in copies.returns], len(copies), copies.size) == ([1, 2, 3], 3, capacity)


def test_reads_are_reported_only_where_the_namespace_evicts() -> None:
    copies = Copies(1 << 20)
    copies.apply(events(lent(1), {"leased_until_ms": 1}))
    assert copies.hit(0, b"\x01")
    assert copies.take_reads() == []
    copies.apply(messages.BorrowResponse(wants_reads=True))
    assert copies.hit(0, b"\x01")
    assert (copies.take_reads(), copies.take_reads()) == ([b"\x01"], [])


def is_hit(cache: lockstep.Cache, key: str) -> bool:
    before = cache.near_cache_stats.hits
    cache.get(key)
    return cache.near_cache_stats.hits > before


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_readers_see_every_write_while_their_node_fails(cluster: Cluster, name: str, fault: signal.Signals) -> None:
    with lockstep.connect(*cluster.endpoints, request_timeout=30) as client:
        node = cluster.endpoints.index(client.inner._nodes.candidates()[0])
        with lockstep.connect(cluster.endpoints[node - 1], only_endpoints=True, request_timeout=30) as other:
            writer = other.cache(name)
            writer.create()
            near = client.cache(name).with_near_cache(1 << 20)
            acknowledged, stale, done = [0], [], threading.Event()

            def read() -> None:
                while not done.wait(0.001):
                    least = acknowledged[0]
                    entry = near.get("n")
                    if (seen := int(entry.value) if entry else 0) < least:
                        stale.append((seen, least))

            def write(times: int) -> None:
                for _ in range(times):
                    until("a hit", lambda: is_hit(near, "n"))
                    acknowledged[0] = writer.increment("n")
                    assert int(near.get("n").value) == acknowledged[0]

            reader = threading.Thread(target=read)
            reader.start()
            try:
                write(10)
                until("a hit", lambda: is_hit(near, "n"))
                cluster.kill(node) if fault is signal.SIGKILL else cluster.signal(node, fault)
                try:
                    write(5)
                finally:
                    cluster.start(node) if fault is signal.SIGKILL else cluster.signal(node, signal.SIGCONT)
                    cluster.wait_ready()
            finally:
                done.set()
                reader.join()
            assert stale == []


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_no_copy_is_read_after_a_fork_or_a_close(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        client.cache(name).create()
        near = client.cache(name).with_near_cache(1 << 20)
        until("a hit", lambda: is_hit(near, "absent"))
        assert near.get_many(["absent"]) == [None]
        inner = near.inner
        if (child := os.fork()) == 0:
            try:
                inner.near_copy("absent")
            except RuntimeError:
                os._exit(0)
            os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
    with pytest.raises(lockstep.LockstepError, match="closed"):
        near.get("absent")


async def test_a_loop_of_hits_lets_other_tasks_run_and_a_dropped_cache_stops(client: aio.Client, name: str) -> None:
    await client.cache(name).create()
    near = client.cache(name).with_near_cache(1 << 20)
    async with asyncio.timeout(60):
        while True:
            misses, other = near.near_cache_stats.misses, asyncio.create_task(asyncio.sleep(0))
            for _ in range(200):
                await near.get("key")
            if near.near_cache_stats.misses == misses:
                break
        assert other.done()
        borrowing = near._near._borrowing
        del near
        gc.collect()
        await asyncio.wait([borrowing])


def test_a_namespace_that_refuses_near_caches_is_read_from_a_node(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        client.cache(name).create(near_cache=False)
        near = client.cache(name).with_near_cache(1 << 20)
        for nth in range(20):
            near.put("key", str(nth))
            assert [near.get("key").value for _ in range(2)] == [str(nth).encode()] * 2
        assert near.near_cache_stats == lockstep.NearCacheStats(misses=40)
