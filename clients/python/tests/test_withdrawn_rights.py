"""What waits under a right ends when that right is taken away, and keeps nothing."""

import asyncio
import json
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

import pytest
from cluster import until
from deployment import Deployment, User
from programs import options_of

from lockstep import RefusedError, aio

LIMIT = 60


def connect(deployment: Deployment, user: User) -> Any:
    return aio.connect(deployment.endpoint, **options_of(deployment, user))


def gateway(deployment: Deployment, user: User, method: str, **fields: Any) -> Any:
    """Return the answer, or the refusal."""
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {user.token}"}
    url = f"https://{deployment.http_address}/lockstep.{method}"
    call = urllib.request.Request(url, json.dumps(fields).encode(), headers)
    try:
        with urllib.request.urlopen(call, context=deployment.tls, timeout=LIMIT) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            return json.load(error)


async def eventually(what: str, condition: Callable[[], object]) -> None:
    await asyncio.to_thread(until, what, condition)


async def test_waiters_leave_the_queue_of_a_lock(deployment: Deployment, name: str) -> None:
    def waiters() -> int:
        found = gateway(deployment, deployment.admin, "lock.v1.LockService/GetLock", name=name)
        return int(found["lock"].get("waiterCount", 0))

    user = deployment.user("waiter", f"lock use {name}", "lock use other")
    async with connect(deployment, deployment.admin) as ops, connect(deployment, user) as client:
        await (await ops.session(ttl=600)).lock(name)
        session = await client.session(ttl=600)
        opened = gateway(deployment, user, "session.v1.SessionService/OpenSession", ttlMs=600_000)
        request = {
            "sessionId": opened["sessionId"],
            "sessionSecret": opened["sessionSecret"],
            "serial": 1,
            "operation": {"locks": [{"name": name, "mode": "LOCK_MODE_EXCLUSIVE"}], "wait": {"timeoutMs": 600_000}},
        }
        unary = asyncio.create_task(
            asyncio.to_thread(gateway, deployment, user, "lock.v1.LockService/Acquire", **request)
        )
        streamed = asyncio.ensure_future(session.lock(name))
        await eventually("both wait", lambda: waiters() == 2)

        await asyncio.to_thread(deployment.ctl, "user", "add", "waiter", "--allow=lock use other")
        with pytest.raises(RefusedError, match="PERMISSION_DENIED"):
            await asyncio.wait_for(streamed, LIMIT)
        assert (await unary)["reason"] == "PERMISSION_DENIED"
        await eventually("nobody waits", lambda: waiters() == 0)
        assert (await session.lock("other")).is_held


async def test_consumers_and_polls_take_no_more_messages(deployment: Deployment, name: str) -> None:
    def ask(user: User, method: str, **fields: Any) -> Any:
        return gateway(deployment, user, f"queue.v1.QueueService/{method}", queue=name, **fields)

    user = deployment.user("consumer", f"queue use {name}", "queue use other")
    async with connect(deployment, deployment.admin) as ops, connect(deployment, user) as client:
        await ops.queue(name).create(partitions=1, visibility=600)
        poll = asyncio.create_task(asyncio.to_thread(ask, user, "Receive", waitMs=20_000))
        working = asyncio.create_task(client.queue(name).work(asyncio.Queue().put, stop=asyncio.Event()))
        await eventually("both wait", lambda: len(ask(deployment.admin, "ListConsumers").get("consumers", ())) == 2)

        await asyncio.to_thread(deployment.ctl, "user", "add", "consumer", "--allow=queue use other")
        assert (await poll).get("reason") == "PERMISSION_DENIED"
        with pytest.raises(RefusedError, match="PERMISSION_DENIED"):
            await asyncio.wait_for(working, LIMIT)
        await (await ops.queue(name).producer()).publish("x")
        [delivery] = (await asyncio.to_thread(ask, deployment.admin, "Receive", waitMs=20_000))["deliveries"]
        assert delivery.get("attempts", 0) == 0
