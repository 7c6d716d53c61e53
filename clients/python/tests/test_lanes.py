"""The session behind `client.lock` sends what is ready at once in one message."""

import asyncio

import grpc
from cluster import Cluster
from proxy import Proxy, Refusal
from serving import busy_loop
from test_keep_alives import NEVER, confirmed

from lockstep import aio
from lockstep.connection import clock
from lockstep.connection.wire import lock


def kinds(proxy: Proxy) -> list[list[str]]:
    """What each message has asked for, without keep-alives."""
    messages = [lock.SessionsRequest.FromString(message).requests for message in proxy.requests["Sessions"]]
    operations = [[it.request.operation.WhichOneof("operation") for it in message] for message in messages]
    return [named for message in operations if (named := [kind for kind in message if kind])]


async def test_a_burst_shares_messages_and_a_release_goes_first(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=60) as client:
        held = await client.lock(name)
        proxy.requests.clear()
        burst = [asyncio.ensure_future(client.lock(f"{name}/{nth}", owner="")) for nth in range(100)]
        await held.release()
        locks = await asyncio.gather(*burst)
        assert [one.name for one in locks if one.is_held] == [f"{name}/{nth}" for nth in range(100)]
        assert kinds(proxy)[0] == ["release", *["acquire"] * 100]


async def test_a_burst_on_a_busy_loop_keeps_the_default_session(node: Cluster, name: str) -> None:
    async with aio.connect(*node.endpoints) as client, client.lock(name) as unrelated:
        burst = [asyncio.ensure_future(client.lock(f"{name}/{nth}")) for nth in range(2_500)]
        async with busy_loop(0.02):
            await confirmed(aio.Session(unrelated._session), sent_after=clock.now() + 1)
        assert len(await asyncio.gather(*burst)) == 2_500
        assert unrelated.is_held


async def test_a_silent_lane_is_replaced(proxy: Proxy, name: str) -> None:
    async with proxy.connect(request_timeout=60) as client, client.lock(name) as held:
        proxy.delays["Sessions"] = NEVER
        held._session._keeper._ask()
        while proxy.calls["Sessions"] < 2:
            assert not await held.wait_lost(0.02)
        proxy.delays.clear()


async def test_a_caller_at_its_limit_of_streams_does_without(proxy: Proxy, name: str) -> None:
    proxy.rules["Sessions"] = lambda _: Refusal("LIMIT_EXCEEDED", grpc.StatusCode.RESOURCE_EXHAUSTED)
    async with proxy.connect(request_timeout=60) as client, client.lock(name) as held:
        assert held.is_held
        assert {"Sessions", "Session"} <= set(proxy.calls)
        assert ["lockstep-optional-stream" in proxy.metadata[it] for it in ("Sessions", "Session")] == [True, False]
