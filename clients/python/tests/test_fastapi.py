"""Locks in the dependencies of FastAPI, which gives a thread to other requests while a dependency holds its lock."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from typing import Annotated

import anyio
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


async def in_a_new_thread(function: Callable[[], object]) -> None:
    """Call a function in a thread of the pool other than the one that has just been used, which is taken first."""
    begun, may_end = threading.Event(), threading.Event()
    busy = asyncio.create_task(anyio.to_thread.run_sync(lambda: (begun.set(), may_end.wait(60))))
    try:
        await asyncio.to_thread(begun.wait, 60)
        await anyio.to_thread.run_sync(function)
    finally:
        may_end.set()
        await busy


@pytest.mark.parametrize("timeout", [0.05, None])
async def test_a_request_is_one_owner_in_all_its_threads(
    blocking: lockstep.Client, name: str, monkeypatch: pytest.MonkeyPatch, timeout: float | None
) -> None:
    monkeypatch.setattr("lockstep.locks.owner._SELF_WAIT", 0.05)
    app = FastAPI()

    def locked() -> Iterator[None]:
        with blocking.lock(name, max_hold=15):
            yield

    @app.get("/", dependencies=[Depends(locked)])
    async def lock_again() -> None:
        await in_a_new_thread(lambda: blocking.lock(name, timeout=timeout).release())

    with pytest.raises(DeadlockError, match="this thread already holds"):
        await get(app, "/")


async def test_requests_in_opposite_order_have_one_victim(blocking: lockstep.Client, name: str) -> None:
    app, both_hold, one_at_a_time = FastAPI(), asyncio.Barrier(2), anyio.CapacityLimiter(1)

    def lock(order: str) -> lockstep.Lock:
        return blocking.lock(f"{name}/{order}", timeout=15)

    @app.get("/{first}/{second}")
    async def lock_both(first: str, second: str) -> None:
        # Both requests take their first lock in the same thread.
        with await anyio.to_thread.run_sync(lock, first, limiter=one_at_a_time):
            await both_hold.wait()
            await in_a_new_thread(lambda: lock(second).release())

    ends = await asyncio.gather(get(app, "/a/b"), get(app, "/b/a"), return_exceptions=True)
    assert {type(end) for end in ends} == {int, DeadlockError}


async def test_the_tasks_of_one_request_wait_for_each_other(blocking: lockstep.Client, name: str) -> None:
    held, may_end = anyio.Event(), anyio.Event()

    async def hold() -> None:
        with await anyio.to_thread.run_sync(blocking.lock, name):
            held.set()
            await may_end.wait()

    async def wait() -> None:
        await held.wait()
        with pytest.raises(LockTimeoutError):
            await anyio.to_thread.run_sync(lambda: blocking.lock(name, timeout=0.05))
        may_end.set()

    async with anyio.create_task_group() as group:
        group.start_soon(hold)
        group.start_soon(wait)


async def test_a_request_waits_for_a_thread_that_it_has_abandoned(blocking: lockstep.Client, name: str) -> None:
    may_end = threading.Event()

    def hold() -> None:
        with blocking.lock(name):
            anyio.from_thread.run_sync(scope.cancel)
            may_end.wait(60)

    with anyio.CancelScope() as scope:
        await anyio.to_thread.run_sync(hold, abandon_on_cancel=True)
    try:
        with pytest.raises(LockTimeoutError):
            await anyio.to_thread.run_sync(lambda: blocking.lock(name, timeout=0.05))
    finally:
        may_end.set()
    await anyio.to_thread.run_sync(lambda: blocking.lock(name).release())
