"""A slow cluster is slow, not down: a late answer counts, dated by when its request was sent."""

import asyncio
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest
from proxy import Proxy

from lockstep import RefusedError, UnknownOutcomeError
from lockstep.connection import clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import LOCKS, QUEUES, cache

# Of a request timeout of 30 s a first attempt has 10 s. Tests shorten that, and leave the limit to a slow machine.
LIMIT = 30


async def test_a_call_that_needs_four_seconds_is_answered(proxy: Proxy, name: str) -> None:
    async def start_of_lease() -> float:
        return (await client.session(ttl=60))._core._lease.ends - 57

    async with proxy.connect() as client, proxy.connect(request_timeout=LIMIT) as patient:
        keys = client.cache(name)
        await patient.cache(name).create()
        await patient.queue(name).create(partitions=1)
        await patient.cache(name).put("count", "0")
        await (await patient.queue(name).producer()).publish("job")
        slow = ["CreateTopic", "GetQueue", "Increment", "OpenSession", "Consume"]
        proxy.delays.update(dict.fromkeys(slow, 4))
        began = clock.now()
        consumer = await client.queue(name).consumer()
        _, _, count, leased, delivery = await asyncio.gather(
            client.topic(name).create(),
            client.queue(name).describe(),
            keys.increment("count"),
            start_of_lease(),
            consumer.receive(LIMIT),
        )
        proxy.delays.clear()
        assert (count, (await keys.get("count")).value, delivery.data) == (1, b"1", b"job")
        writes = [cache.IncrementRequest.FromString(request) for request in proxy.requests["Increment"]]
        assert [write.identity.is_repeat for write in writes[:2]] == [False, True]
        # The second attempt began 3.3 s after the first.
        assert leased < began + 3.3


async def test_a_publish_outlasts_the_request_timeout_and_is_stored_once(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=LIMIT) as client:
        queue = client.queue(name)
        await queue.create(partitions=1)
        proxy.delays["Publish"], client._nodes.request_timeout = 1, 0.2
        await asyncio.wait_for((await queue.producer()).publish("job"), LIMIT)
        client._nodes.request_timeout = LIMIT
        assert (proxy.calls["Publish"] > 1, (await queue.depth()).ready) == (True, 1)


async def test_a_watch_waits_longer_after_each_silence(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=LIMIT) as client:
        await client.cache(name).create()
        proxy.delays["Watch"], client._nodes.patience = 0.5, 0.1
        async with client.cache(name).watch() as changes:
            await client.cache(name).put("key", "value")
            assert (await anext(changes)).key == b"key"


def scripted(monkeypatch: pytest.MonkeyPatch, ask: Callable[..., Any]) -> Nodes:
    nodes = Nodes(["a:1", "b:1"], Mock(), only_endpoints=True, request_timeout=LIMIT)
    monkeypatch.setattr(nodes, "ask", ask)
    return nodes


@pytest.mark.parametrize("is_first_refused", [False, True])
async def test_a_refused_retry_waits_for_the_attempt_before_it(
    monkeypatch: pytest.MonkeyPatch, is_first_refused: bool
) -> None:
    asked, is_refused = [], asyncio.Event()

    async def ask(address: str, *_: Any) -> str:
        asked.append(address)
        if len(asked) == 1:
            await is_refused.wait()
            if not is_first_refused:
                return "done"
        asyncio.get_running_loop().call_later(0.05, is_refused.set)
        raise RefusedError("gone", reason="DEAD_LETTER_NOT_FOUND")

    call = scripted(monkeypatch, ask).call(QUEUES.DeleteDeadLetter, None, patience=0.01)
    (outcome,) = await asyncio.gather(call, return_exceptions=True)
    assert len(asked) == 2
    assert isinstance(outcome, RefusedError if is_first_refused else str)
    assert not isinstance(outcome, UnknownOutcomeError)


async def test_a_change_leaves_no_fresh_copy_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, ended, is_retried, is_answered = [], [], asyncio.Event(), asyncio.Event()

    async def ask(address: str, *_: Any) -> str:
        asked.append(address)
        if len(asked) == 1:
            await is_retried.wait()
            asyncio.get_running_loop().call_later(0.05, is_answered.set)
        else:
            is_retried.set()
            await is_answered.wait()
        ended.append(address)
        return address

    assert await scripted(monkeypatch, ask).call(LOCKS.ResizeSemaphore, None, patience=3) == asked[0]
    assert ended == asked


async def test_a_node_that_is_overtaken_is_asked_last(monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(address: str, *_: Any) -> str:
        return await asyncio.Future() if address == silent else address

    nodes = scripted(monkeypatch, ask)
    silent, other = nodes.candidates()
    assert await nodes.call(QUEUES.GetQueue, None, patience=0.01) == other
    assert nodes.candidates() == [other, silent]


async def test_an_attempt_that_is_interrupted_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    class Interrupt(BaseException):
        pass

    interrupts = [Interrupt(), asyncio.CancelledError()]

    async def ask(*_: Any) -> str:
        if interrupts:
            raise interrupts.pop(0)
        return "answer"

    assert await scripted(monkeypatch, ask).call(QUEUES.GetQueue, None) == "answer"
