"""Neither a client's own burst nor slow answers cost it its session."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

from proxy import Proxy

from lockstep import aio
from lockstep.connection import clock
from lockstep.connection.wire import lock

NEVER = 3_600
# So short that a test sees it end, and long enough for a slow machine.
TTL = 6


@contextlib.asynccontextmanager
async def busy_loop(turn: float) -> AsyncIterator[None]:
    async def block() -> None:
        while True:
            time.sleep(turn)  # noqa: ASYNC251 - as a handler that computes
            await asyncio.sleep(0)

    blocking = asyncio.create_task(block())
    try:
        yield
    finally:
        blocking.cancel()


def kinds(requests: list[bytes]) -> list[str]:
    messages = [lock.SessionRequest.FromString(request) for request in requests]
    return [message.operation.WhichOneof("operation") or message.WhichOneof("request") for message in messages]


async def test_a_burst_on_a_busy_loop_keeps_its_session(client: aio.Client, name: str) -> None:
    async with client.session(ttl=TTL) as session, session.lock(name) as unrelated:
        burst = [asyncio.ensure_future(session.lock(f"{name}/{nth}")) for nth in range(1_000)]
        async with busy_loop(0.02):
            assert not await unrelated.wait_lost(TTL)
        assert len(await asyncio.gather(*burst)) == 1_000


async def test_a_new_stream_begins_with_a_keep_alive_and_the_releases(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=60) as client, client.session(ttl=NEVER) as session:
        held, other = await session.lock(name), await session.lock(f"{name}/other")
        waits = [asyncio.ensure_future(session.lock(name)) for _ in range(3)]
        while (await client.get_lock(name)).waiter_count < 3:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.02)
        session._core._link.expect_answer(0)
        while session._core._link is not None:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0)
        await other.release()
        sent = kinds(proxy.requests["Session"])
        assert sent[len(sent) - sent[::-1].index("attach") :][:2] == ["keep_alive", "release"]
        assert held.is_held
        for wait in waits:
            wait.cancel()


async def test_a_release_overtakes_a_backlog(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=60) as client, client.session(ttl=NEVER) as session:
        held = await session.lock(name)
        burst = [asyncio.ensure_future(session.lock(f"{name}/{nth}")) for nth in range(100)]
        await held.release()
        await asyncio.gather(*burst)
        assert kinds(proxy.requests["Session"]).index("release") < 20


async def test_a_session_outlives_a_stream_whose_answers_are_held_up(proxy: Proxy) -> None:
    async with proxy.connect(request_timeout=60) as client:
        proxy.delays["Session"] = NEVER
        async with client.session(ttl=TTL) as session:
            assert not await session.wait_lost(TTL)
            assert proxy.calls["Session"] > 1


async def test_a_late_keep_alive_counts_from_when_it_was_sent(proxy: Proxy) -> None:
    async with proxy.connect(request_timeout=60) as client:
        # A keep-alive has a sixth of the TTL before the next node is asked.
        proxy.delays.update(Session=1.5, KeepAlive=NEVER)
        async with client.session(ttl=TTL) as session:
            opened = session._core._lease.ends
            while session._core._lease.ends == opened:
                assert not await session.wait_lost(0.02)
            assert session._core._lease.ends <= clock.now() - 1.5 + TTL * 0.95
