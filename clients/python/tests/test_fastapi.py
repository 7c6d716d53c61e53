"""Locks in the dependencies of FastAPI, which gives a thread to other requests while a dependency holds its lock."""

import asyncio
from collections.abc import Iterator
from typing import Annotated

import pytest
from cluster import Cluster
from fastapi import Depends, FastAPI
from serving import get

import lockstep
from lockstep import DeadlockError, LockTimeoutError, aio


@pytest.fixture
def blocking(cluster: Cluster) -> Iterator[lockstep.Client]:
    with lockstep.connect(*cluster.endpoints, request_timeout=60) as client:
        yield client


async def test_requests_that_share_a_thread_are_no_deadlock(
    blocking: lockstep.Client, client: aio.Client, name: str
) -> None:
    app, inside, may_end = FastAPI(), asyncio.Event(), asyncio.Event()

    def locked(order: str) -> Iterator[None]:
        with blocking.lock(f"{name}/{order[0]}", timeout=0.05 if order.endswith("!") else None):
            yield

    @app.get("/{order}", dependencies=[Depends(locked)])
    async def hold() -> None:
        inside.set()
        await may_end.wait()

    first = get(app, "/a")
    await inside.wait()
    # The pool has one thread, which took the lock.
    with pytest.raises(LockTimeoutError):
        await get(app, "/a!")
    # That thread waits for a lock whose holder waits for the first request: no cycle, since that one can end.
    async with client.lock(f"{name}/b"):
        second = get(app, "/b")
        ending = asyncio.create_task(set_once_both_wait(client, name, may_end))
        async with client.lock(f"{name}/a"):
            await ending
    assert (await first, await second) == (200, 200)


async def set_once_both_wait(client: aio.Client, name: str, event: asyncio.Event) -> None:
    for order in "ab":
        while not (await client.get_lock(f"{name}/{order}")).waiters:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.02)
    event.set()


@pytest.mark.parametrize("timeout", [0.05, None])
async def test_a_request_that_waits_for_its_own_dependency_is_a_deadlock(
    blocking: lockstep.Client, name: str, monkeypatch: pytest.MonkeyPatch, timeout: float | None
) -> None:
    monkeypatch.setattr("lockstep.locks.owner._SELF_WAIT", 0.05, raising=False)
    app = FastAPI()

    def locked() -> Iterator[lockstep.Lock]:
        with blocking.lock(name) as lock:
            yield lock

    @app.get("/")
    def lock_again(_: Annotated[lockstep.Lock, Depends(locked)]) -> None:
        blocking.lock(name, timeout=timeout)

    with pytest.raises(DeadlockError, match="this thread already holds"):
        await get(app, "/")
