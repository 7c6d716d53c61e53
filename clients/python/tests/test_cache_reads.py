"""Many keys at once, scans, watches, and the settings of a namespace."""

import asyncio
import math
from types import SimpleNamespace
from typing import Any

import pytest
from cluster import Cluster

import lockstep
from lockstep import InvalidArgumentError, RefusedError, UnknownOutcomeError, aio
from lockstep.caches.caller import Caller
from lockstep.connection.wire import cache as messages
from lockstep.events import KeyDeleted, KeyWritten


def test_many_keys_are_written_read_and_scanned(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints, request_timeout=30) as client:
        cache = client.cache(name)
        cache.create()
        values = {f"k{nth:04}": f"v{nth}" for nth in range(1_100)}
        cache.put_many(values, ttl=600)
        cache.put_many(pair for pair in [("k0000", "first"), ("k0000", "v0")])
        found = cache.get_many(["absent", *values, "k0007"])
        assert [entry and entry.value.decode() for entry in found] == [None, *values.values(), "v7"]
        first = cache.scan("k10", page_size=60)
        second = cache.scan("k10", page_size=60, page_token=first.next_page_token, keys_only=True)
        assert [row.key.decode() for row in first.items + second.items] == list(values)[1_000:]
        assert (first.items[0].value, second.items[0].value, second.next_page_token) == (b"v1000", None, "")
        assert (cache.describe().keys, cache.inspect("k0007").value_bytes) == (1_100, 2)
        assert client.cache_activity().node.startswith("node-")
        for keys in ("k0007", ["k0007", ""]):
            with pytest.raises(InvalidArgumentError):
                cache.get_many(keys)


async def test_values_larger_than_one_answer_are_read(cluster: Cluster, name: str) -> None:
    async with aio.connect(*cluster.endpoints, request_timeout=45) as client:
        cache = client.cache(name)
        await cache.create()
        values = {str(nth): bytes([nth]) * (1 << 20) for nth in range(34)}
        await cache.put_many(values)
        assert [entry.value for entry in await cache.get_many(values)] == list(values.values())
        await cache.delete_namespace()


async def test_only_the_failed_writes_of_a_batch_are_repeated() -> None:
    sent = []
    lost = {"failure": {"reason": "UNKNOWN_OUTCOME"}}
    answers = [[{"put": {}}, lost], [{"put": {}}], [{"failure": {"reason": "OUTCOME_FORGOTTEN"}}]]

    async def call(_: Any, request: Any, **__: Any) -> Any:
        sent.append([(it.key, it.identity.serial, it.identity.is_repeat) for it in request.operations])
        return messages.ExecuteResponse(results=answers.pop(0))

    nodes: Any = SimpleNamespace(request_timeout=30, call=call)
    await Caller(nodes).write_all("n", [messages.Operation(key=key, put={}) for key in (b"a", b"b")])
    assert sent == [[(b"a", 1, False), (b"b", 2, False)], [(b"b", 2, True)]]
    with pytest.raises(UnknownOutcomeError):
        await Caller(nodes).write_all("n", [messages.Operation(key=b"a", put={})])


async def test_the_remaining_ttl_is_read_and_can_be_for_ever(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create(default_ttl=math.inf)
    await cache.put("ab", "v")
    assert (await cache.ttl("a"), await cache.ttl("ab")) == (None, math.inf)
    await cache.put("a", "v", ttl=600)
    assert 300 < await cache.ttl("a") <= 600
    assert await cache.touch("a", None)
    assert await cache.ttl("a") == math.inf


async def test_a_namespace_is_changed_listed_and_deleted(client: aio.Client, name: str) -> None:
    cache = client.cache(name)
    await cache.create(write_policy="back-local", write_back_delay=0.5, max_value_bytes=10, near_cache=False)
    before = (await cache.describe()).namespace
    await cache.create(**before.settings)
    after = await cache.update(default_ttl=60, write_policy="through")
    assert after.settings == before.settings | {"default_ttl": 60, "write_policy": "through", "write_back_delay": 0}
    with pytest.raises(RefusedError, match="OTHER_REVISION"):
        await cache.update(if_revision=before.revision, max_bytes=1_000)
    with pytest.raises(InvalidArgumentError, match="no setting 'ttl'"):
        await cache.update(ttl=1)
    assert after in (await client.list_namespaces(page_size=1_000)).items
    await cache.delete_namespace()
    with pytest.raises(RefusedError, match="NAMESPACE_NOT_FOUND"):
        await cache.describe()


def test_a_watch_begins_when_it_is_opened(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        cache = client.cache(name)
        with pytest.raises(RefusedError, match="NAMESPACE_NOT_FOUND"):
            cache.watch()
        cache.create()
        with cache.watch("in/") as watch:
            cache.put("out/a", "v")
            version = cache.put("in/a", "v").version
            assert next(iter(watch)) == KeyWritten(b"in/a", lockstep.Entry(b"v", version))
            cache.delete("in/a")
            assert KeyDeleted(b"in/a") in watch


async def test_a_watch_misses_nothing_when_its_node_dies(cluster: Cluster, name: str) -> None:
    async with aio.connect(*cluster.endpoints, request_timeout=30) as client:
        cache = client.cache(name)
        await cache.create()
        async with cache.watch() as watch:
            node = cluster.endpoints.index(client._nodes.candidates()[0])
            await asyncio.to_thread(cluster.kill, node)
            try:
                missing = {str(nth).encode() for nth in range(20)}
                await cache.put_many(dict.fromkeys(missing, "v"))
                while missing:
                    event = await asyncio.wait_for(anext(watch), 60)
                    # After a change of leader a watch may say that it has missed changes.
                    missing -= {event.key} if isinstance(event, KeyWritten) else missing
            finally:
                await asyncio.to_thread(cluster.restart, node)
