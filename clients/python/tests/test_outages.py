"""A client outlasts a late token and a cluster that is down, and says so once."""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

import pytest
from cluster import Cluster, until
from deployment import Deployment
from programs import options_of

from lockstep import RefusedError, aio
from lockstep.connection import outage, wire


@pytest.fixture(autouse=True)
def _log_soon(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(outage, "_WARN_AFTER", 0.3)
    caplog.set_level(logging.INFO, "lockstep")


async def eventually(condition: Callable[[], object]) -> None:
    await asyncio.to_thread(until, "the condition holds", condition)


async def test_a_late_token_is_awaited_and_a_revoked_one_is_not(
    deployment: Deployment, name: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    user = deployment.user("late", f"* use {name}*")
    async with aio.connect(deployment.endpoint, **options_of(deployment, deployment.admin)) as ops:
        first, second = await ops.admin().add_token("late"), await ops.admin().add_token("late")
        user.token_file.write_text(first.secret)
        async with aio.connect(deployment.endpoint, **options_of(deployment, user)) as client:
            queue, cache, jobs = client.queue(name), client.cache(name), asyncio.Queue()
            await queue.declare()
            await ops.cache(name).create()
            producer, keys, locks = await queue.producer(), await cache.watch(), await client.observe(f"{name}/lead")
            lock = await (await client.session(ttl=60)).lock(name)
            working = asyncio.create_task(queue.work(jobs.put, stop=asyncio.Event()))
            await producer.publish("before")
            assert ((await jobs.get()).data, await anext(locks)) == (b"before", None)

            await ops.admin().revoke_token("late", first.id)
            candidate = client.candidate(f"{name}/lead")
            calls = asyncio.gather(producer.publish("during"), cache.increment("n"), candidate.lead("me"), lock.renew())
            await eventually(lambda: (caplog.text and "UNAUTHENTICATED" in client._nodes.outage.cause) or calls.done())
            user.token_file.write_text(second.secret)
            assert (await calls)[1] == 1
            assert ((await jobs.get()).data, (await anext(keys)).key) == (b"during", b"n")
            assert ((await anext(locks)).value, lock.is_held) == (b"me", True)

            monkeypatch.setattr(outage, "_MAX_LAPSE", 0.2)
            await ops.admin().revoke_token("late", second.id)
            await (await ops.queue(name).producer()).publish("after")
            with pytest.raises(RefusedError, match="UNAUTHENTICATED"):
                await working


async def test_an_outage_is_logged_once_and_reads_go_to_the_loader(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, request: pytest.FixtureRequest
) -> None:
    node = Cluster(tmp_path, 1, {"SHARDS": "1"})
    request.addfinalizer(node.stop)
    async with aio.connect(*node.endpoints) as client:
        await client.queue("jobs").create()
        async with client.queue("jobs").consumer(), client.queue("jobs").consumer():
            caplog.clear()
            node.kill(0)
            await eventually(lambda: "no node has served" in caplog.text)
            client._nodes._learn(wire.cluster.WatchPlacementResponse(shards=[{"shard": 0}]))  # no majority, no recovery
            client._cache._limit = 0.3
            assert await client.cache("users").get_or_load("key", lambda: asyncio.sleep(0, "row")) == b"row"
            assert [message.split()[:3] for message in caplog.messages] == [
                ["no", "node", "has"],
                ["a", "loaded", "value"],
            ]
            node.restart(0)
            await eventually(lambda: "serves this client again" in caplog.text)
