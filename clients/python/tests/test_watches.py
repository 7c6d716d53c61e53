"""Watches and candidates, beyond what the conformance suite asks of every client."""

import asyncio
from typing import Any

import pytest
from cluster import Cluster

from lockstep import RefusedError, aio
from lockstep.connection.wire import lock
from lockstep.events import Began, Change, Current, Interrupted, OtherCluster, Position, Resumed
from lockstep.locks.progress import Progress

LIMIT = 60
# Less than a session's TTL, after which it would end anyway.
RESIGNATION = 5


def told(progress: Progress, revision: int, kind: str, *revisions: int, cluster: str = "a") -> list[Any]:
    changes = [lock.Change(kind=f"CHANGE_KIND_{kind}", revision=at) for at in revisions]
    message = lock.WatchResponse(cluster_id=cluster, shard=1, revision=revision, changes=changes)
    return [step.revision if isinstance(step, Change) else step for step in progress.take(message)]


def test_a_watch_repeats_no_change_and_says_when_it_missed_some() -> None:
    progress = Progress([])
    assert told(progress, 0, "PRESENT", 1) == [Began(1, False), 1]
    assert progress.resume() == []
    assert told(progress, 0, "PRESENT", 1) == [Began(1, False), 1]
    assert told(progress, 2, "PRESENT", 2) == [2, Current(Position("a", 1, 2))]
    assert told(progress, 3, "RELEASED", 2, 3) == [3, Position("a", 1, 3)]
    progress.lose(2)
    assert progress.resume() == [Position("a", 1, 3)]
    progress.lose(1)
    assert told(progress, 9, "") == [Began(1, True), Current(Position("a", 1, 9))]
    assert told(progress, 0, "", cluster="b") == [OtherCluster("b"), Began(1, False), Current(Position("b", 1, 0))]


async def test_a_watch_goes_on_where_another_stopped_reading(client: aio.Client, name: str) -> None:
    async with asyncio.timeout(LIMIT), client.session() as session:
        async with client.watch(name) as first:
            assert [type(await anext(first)) for _ in range(2)] == [Began, Current]
            await (await session.lock(name)).release()
            assert (await anext(first)).kind == "acquired"
        async with client.watch(name, after=first.positions) as second:
            assert (await anext(second)).kind == "released"
        async with client.watch(name, after=[first.positions[0]._replace(cluster="1" * 32)]) as third:
            assert [type(await anext(third)) for _ in range(3)] == [OtherCluster, Began, Current]


async def test_a_refused_watch_says_why(client: aio.Client) -> None:
    async with asyncio.timeout(LIMIT), client.watch("x" * 1_000) as watch:
        with pytest.raises(RefusedError, match="INVALID"):
            await anext(watch)


async def test_a_watch_is_interrupted_until_the_client_has_another_endpoint(cluster: Cluster, name: str) -> None:
    connecting = aio.connect(cluster.endpoints[0], only_endpoints=True)
    async with asyncio.timeout(LIMIT), connecting as client, client.watch(name) as watch:
        assert [type(await anext(watch)) for _ in range(2)] == [Began, Current]
        cluster.kill(0)
        try:
            assert isinstance(await anext(watch), Interrupted)
            await client.set_endpoints(cluster.endpoints[1])
            assert await anext(watch) == Resumed()
        finally:
            await asyncio.to_thread(cluster.restart, 0)


async def test_a_candidate_outlives_its_session(client: aio.Client, name: str) -> None:
    async with asyncio.timeout(LIMIT), client.candidate(name) as candidate:
        first = await candidate.lead("here")
        await client.close_session((await client.get_lock(name)).holders[0].session, at_once=True)
        await first.wait_lost()
        assert (await candidate.lead("here")).token > first.token
    # The session's home ends it, and the election's shard hears of that a moment later.
    async with asyncio.timeout(RESIGNATION):
        while await client.leader(name) is not None:
            pass
