"""Neither a client's own burst nor slow answers cost it its session."""

import asyncio

from cluster import Cluster
from proxy import Proxy
from serving import busy_loop

from lockstep import aio
from lockstep.connection import clock
from lockstep.connection.wire import lock

NEVER = 3_600
TTL = 10
LEASE = TTL * 0.95


def kinds(requests: list[bytes]) -> list[str]:
    messages = [lock.SessionRequest.FromString(request) for request in requests]
    return [message.operation.WhichOneof("operation") or message.WhichOneof("request") for message in messages]


async def confirmed(session: aio.Session, *, sent_after: float) -> float:
    """Wait until such a keep-alive is confirmed, and return from when the lease counts."""
    while (sent := session._core._lease.ends - LEASE) <= sent_after:
        assert not await session.wait_lost(0.02)
    return sent


async def test_a_burst_on_a_busy_loop_keeps_its_session(node: Cluster, name: str) -> None:
    async with (
        aio.connect(*node.endpoints) as client,
        client.session(ttl=TTL) as session,
        session.lock(name) as unrelated,
    ):
        burst = [asyncio.ensure_future(session.lock(f"{name}/{nth}")) for nth in range(400)]
        async with busy_loop(0.02):
            await confirmed(session, sent_after=clock.now() + 1)
        assert len(await asyncio.gather(*burst)) == 400
        assert unrelated.is_held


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
            await confirmed(session, sent_after=clock.now())
            while proxy.calls["Session"] < 2:
                assert not await session.wait_lost(0.02)


async def test_a_late_keep_alive_counts_from_when_it_was_sent(proxy: Proxy) -> None:
    async with proxy.connect(request_timeout=60) as client:
        # A keep-alive has a sixth of the TTL before the next node is asked.
        proxy.delays.update(Session=2, KeepAlive=NEVER)
        async with client.session(ttl=TTL) as session:
            assert await confirmed(session, sent_after=clock.now()) <= clock.now() - 2
