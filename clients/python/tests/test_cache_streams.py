"""A busy client's reads and writes share messages, and each keeps its own answer, error and timeout."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from proxy import DENIED, LOST, Proxy

from lockstep import LockstepError, RefusedError, UnknownOutcomeError, UnreachableError, aio
from lockstep.connection.wire import cache as messages

NEVER = 3_600
STREAM = "ExecuteStream"


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.01)


@pytest_asyncio.fixture
async def client(proxy: Proxy, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[aio.Client]:
    """A client that has created the namespace. A slow machine does not make its stream idle."""
    monkeypatch.setattr("lockstep.caches.streams._IDLE", NEVER)
    monkeypatch.setattr("lockstep.caches.streams._LOOKS", 600)
    proxy.sends_headers = True
    (tmp_path / "token").write_text("first")
    async with proxy.connect(request_timeout=60, token_file=tmp_path / "token") as client:
        await client.cache(name).create()
        yield client


async def streaming(client: aio.Client, proxy: Proxy, name: str) -> aio.Cache:
    """Keep the client busy until it has a stream, and count from there."""
    async with asyncio.timeout(60):
        while not any(stream._is_accepted for stream in client._cache._streams.current.values()):
            await client.cache(name).get("any")
    proxy.calls.clear()
    return client.cache(name)


def sent(proxy: Proxy) -> list[Any]:
    return list(map(messages.ExecuteStreamRequest.FromString, proxy.requests[STREAM]))


async def outcomes(*calls: Awaitable[Any]) -> list[Any]:
    return await asyncio.gather(*calls, return_exceptions=True)


async def test_concurrent_calls_share_messages(client: aio.Client, proxy: Proxy, name: str) -> None:
    cache, keys = await streaming(client, proxy, name), [f"key-{nth}" for nth in range(40)]
    written = await asyncio.gather(*(cache.put(key, key, ttl=600) for key in keys))
    entries = await asyncio.gather(*map(cache.get, keys))
    assert entries == [aio.Entry(key.encode(), put.version) for key, put in zip(keys, written, strict=True)]
    assert [len(message.execute.operations) for message in sent(proxy)] == [30, 10, 30, 10]
    assert all(message.HasField("sent_ms") for message in sent(proxy))
    assert "lockstep-optional-stream" in proxy.metadata[STREAM]
    assert all(0 < write.identity.patience_ms <= 45_000 for write in sent(proxy)[0].execute.operations)

    *changes, first, second = await asyncio.gather(
        cache.put(keys[0], "other", if_absent=True),
        cache.put(keys[1], ""),
        cache.delete(keys[2]),
        cache.delete(keys[3], if_value="other"),
        cache.touch(keys[4], None),
        cache.increment("count", -2),
        cache.increment("count", 0),
    )
    assert ([bool(change) for change in changes], first, second) == ([False, True, True, False, True], -2, -2)
    assert not proxy.calls
    assert (0 < await cache.ttl(keys[0]) <= 600, await cache.ttl(keys[4])) == (True, float("inf"))


async def test_calls_beyond_the_bounds_go_alone(client: aio.Client, proxy: Proxy, name: str) -> None:
    cache = await streaming(client, proxy, name)
    assert await cache.put("large", bytes(40_000))
    assert await asyncio.gather(*(cache.get("absent") for _ in range(260))) == [None] * 260
    assert proxy.calls == {"Put": 1, "Get": 4}


async def test_a_bad_call_fails_alone_and_as_without_a_stream(client: aio.Client, proxy: Proxy, name: str) -> None:
    def bad(cache: aio.Cache) -> list[Awaitable[Any]]:
        return [cache.put("", "value"), cache.get(bytes(2_000)), client.cache("missing").get("key")]

    def facts(errors: list[Any]) -> list[Any]:
        return [(type(error), str(error), error.reason, error.metadata) for error in errors]

    await client.cache(name).put("text", "no number")
    expected = facts(await outcomes(*bad(client.cache(name)), client.cache(name).increment("text")))
    assert not sent(proxy)
    cache = await streaming(client, proxy, name)
    *errors, count, entry = await outcomes(*bad(cache), cache.increment("count"), cache.get("text"))
    assert (facts(errors), count, entry.value) == (expected[:3], 1, b"no number")
    proxy.calls.clear()
    error, count = await outcomes(cache.increment("text"), cache.increment("count"))
    assert (facts([error]), count, proxy.calls) == (expected[3:], 2, {})


@pytest.mark.parametrize("is_denied", [False, True])
async def test_a_write_whose_stream_breaks_is_repeated_and_in_doubt(
    client: aio.Client, proxy: Proxy, name: str, is_denied: bool
) -> None:
    proxy.rules[STREAM] = lambda _: LOST
    proxy.rules["Increment"] = lambda _: DENIED if is_denied else None
    cache = await streaming(client, proxy, name)
    (outcome,) = await outcomes(cache.increment("count"))
    if is_denied:
        assert isinstance(outcome, RefusedError)
        assert isinstance(outcome, UnknownOutcomeError)
    else:
        first = sent(proxy)[0].execute.operations[0].identity
        again = messages.IncrementRequest.FromString(proxy.requests["Increment"][0]).identity
        assert (outcome, first.is_repeat, again.is_repeat, again.serial) == (1, False, True, first.serial)
    del proxy.rules[STREAM]
    assert (await cache.get("count")).value == b"1"


async def test_a_silent_stream_is_overtaken_and_given_up(
    client: aio.Client, proxy: Proxy, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache = await streaming(client, proxy, name)
    (stream,) = client._cache._streams.current.values()
    monkeypatch.setattr("lockstep.connection.call.ATTEMPTS_PER_ROUND", 100)
    proxy.delays[STREAM] = NEVER
    assert await cache.increment("count") == 1
    await until(stream.task.done)
    proxy.delays.clear()
    assert (await cache.get("count")).value == b"1"


async def test_a_late_answer_on_a_stream_counts(
    client: aio.Client, proxy: Proxy, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache = await streaming(client, proxy, name)
    monkeypatch.setattr("lockstep.connection.call.ATTEMPTS_PER_ROUND", 100)
    proxy.delays.update({STREAM: 2, "Increment": NEVER})
    assert await cache.increment("count") == 1


async def test_no_answer_on_a_stream_ends_with_the_limit(client: aio.Client, proxy: Proxy, name: str) -> None:
    cache = await streaming(client, proxy, name)
    client._cache._limit = 1
    proxy.delays.update(dict.fromkeys([STREAM, "Get", "Put"], NEVER))
    errors = await outcomes(cache.get("key"), cache.put("key", "value"))
    assert list(map(type, errors)) == [UnreachableError, UnknownOutcomeError]
    assert all("no answer within 1 s" in str(error) for error in errors)


async def test_a_cancelled_call_ends_its_stream_after_the_others(client: aio.Client, proxy: Proxy, name: str) -> None:
    cache = await streaming(client, proxy, name)
    (stream,) = client._cache._streams.current.values()
    proxy.delays[STREAM] = 0.5
    cancelled, other = asyncio.create_task(cache.put("key", "value")), asyncio.create_task(cache.increment("count"))
    while not stream._sent:  # noqa: ASYNC110 - no event tells
        await asyncio.sleep(0)
    cancelled.cancel()
    assert (await other, proxy.calls["Increment"]) == (1, 0)
    await until(stream.task.done)


async def test_a_new_token_is_used_at_once(client: aio.Client, proxy: Proxy, name: str, tmp_path: Path) -> None:
    cache = await streaming(client, proxy, name)
    (tmp_path / "token").write_text("second")
    assert await cache.increment("count") == 1
    assert sent(proxy) == []
    assert not messages.IncrementRequest.FromString(proxy.requests["Increment"][0]).identity.is_repeat


async def test_an_idle_stream_is_closed(
    client: aio.Client, proxy: Proxy, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await streaming(client, proxy, name)
    monkeypatch.setattr("lockstep.caches.streams._IDLE", 0)
    await until(lambda: not client._cache._streams._tasks)


async def test_closing_the_client_ends_the_calls_on_its_streams(client: aio.Client, proxy: Proxy, name: str) -> None:
    cache = await streaming(client, proxy, name)
    proxy.delays[STREAM] = NEVER
    reading = asyncio.create_task(cache.get("key"))
    await until(lambda: sent(proxy))
    await client.close()
    for call in (reading, cache.get("key")):
        with pytest.raises(LockstepError, match="closed"):
            await call
    assert not client._cache._streams._tasks


@pytest.mark.parametrize("method", [STREAM, "Put"])
async def test_a_write_that_closing_ends_is_in_doubt(client: aio.Client, proxy: Proxy, name: str, method: str) -> None:
    cache = await streaming(client, proxy, name)
    proxy.delays[method] = NEVER
    # A large value does not go on the stream.
    writing = asyncio.create_task(cache.put("key", bytes(1 if method == STREAM else 40_000)))
    await until(lambda: proxy.requests[method])
    await client.close()
    unanswered, unsent = await outcomes(writing, cache.put("key", "late"))
    assert all(isinstance(error, LockstepError) and "closed" in str(error) for error in (unanswered, unsent))
    assert isinstance(unanswered, UnknownOutcomeError)
    assert not isinstance(unsent, UnknownOutcomeError)
