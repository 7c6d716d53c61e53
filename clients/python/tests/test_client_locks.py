"""The locks of a client's own session, dropped locks, and `max_hold`."""

import asyncio
import contextlib
import gc
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import DeadlockError, LockTimeoutError, RefusedError, SessionLostError, aio


async def await_waiters(client: aio.Client, name: str, count: int) -> None:
    while len((await client.get_lock(name)).waiters) != count:  # noqa: ASYNC110 - no event tells
        await asyncio.sleep(0.02)


async def use(client: aio.Client, name: str) -> int:
    async with client.lock(name) as lock:
        return lock.token


def test_threads_in_opposite_order_have_one_victim(cluster: Cluster, name: str) -> None:
    both_hold = threading.Barrier(2, timeout=60)

    def is_victim(first: str, second: str) -> bool:
        with contextlib.suppress(DeadlockError), client.lock(f"{name}/{first}"):
            both_hold.wait()
            with client.lock(f"{name}/{second}", timeout=60):
                return False
        return True

    with lockstep.connect(*cluster.endpoints) as client, ThreadPoolExecutor(2) as threads:
        assert sorted(threads.map(is_victim, "ab", "ba")) == [False, True]


def test_a_thread_neither_waits_for_itself_nor_gets_in_twice(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        first, second = client.lock(name, f"{name}/b").split()
        with pytest.raises(DeadlockError, match="this thread already holds"):
            client.lock(name, timeout=0.05)
        with pytest.raises(LockTimeoutError):
            client.lock(name, timeout=0)
        first.release()
        with second, client.lock(name) as again:
            assert again.token > first.token
        with client.lock(name, owner="me"), client.lock(name, owner="me"):
            pass
        with client.session() as session, session.lock(name), pytest.raises(LockTimeoutError):
            session.lock(name, timeout=0.05)


async def test_a_wait_for_itself_ends_without_a_timeout_too(
    client: aio.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with client.lock(name, shared=True):
        with monkeypatch.context() as patch:
            patch.setattr("lockstep.locks.owner._SELF_WAIT", 0.05)
            with pytest.raises(DeadlockError, match="this task already holds"):
                await client.lock(name)
        await await_waiters(client, name, 0)


async def test_a_wait_for_itself_is_not_granted_when_max_hold_ends(client: aio.Client, name: str) -> None:
    while not (outer := await client.lock(name, max_hold=1)).is_held:
        pass
    with pytest.raises(DeadlockError, match="this task already holds"):
        await client.lock(name)
    assert await use(client, name) > outer.token


async def test_a_lock_that_was_handed_on_is_waited_for(
    client: aio.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def pass_on_to(other: aio.Session) -> None:
        await first.release()
        async with await ahead:
            # The wait goes on past its bound, now that its own lock is no longer in the way.
            with pytest.raises(LockTimeoutError):
                await other.lock(name, timeout=0.5)

    monkeypatch.setattr("lockstep.locks.owner._SELF_WAIT", 0.2)
    async with client.session() as other:
        first = await client.lock(name)
        ahead = asyncio.ensure_future(other.lock(name))
        await await_waiters(client, name, 1)
        passing = asyncio.create_task(pass_on_to(other))
        assert await use(client, name) > first.token
        await passing


async def test_a_child_task_waits_for_its_parent(client: aio.Client, name: str) -> None:
    async with await asyncio.wait_for(client.lock(name), 60) as lock:
        with pytest.raises(DeadlockError, match="this task already holds"):
            await client.lock(name, timeout=0.05)
        child = asyncio.create_task(use(client, name))
        await await_waiters(client, name, 1)
    assert await child > lock.token


async def test_requests_that_one_task_makes_at_once_exclude_each_other(client: aio.Client, name: str) -> None:
    await use(client, name)
    requests = asyncio.as_completed([asyncio.ensure_future(client.lock(name)) for _ in range(2)])
    async with await next(requests) as first:
        await await_waiters(client, name, 1)
    async with await next(requests) as second:
        assert second.token > first.token


async def test_a_reader_reads_again_past_a_writer(client: aio.Client, name: str) -> None:
    async with client.lock(name, shared=True) as outer:
        writer = asyncio.create_task(use(client, name))
        await await_waiters(client, name, 1)
        async with client.lock(name, shared=True, timeout=30) as inner:
            assert inner.token == outer.token
    assert await writer > outer.token


async def test_waiters_do_not_hold_up_their_holder(
    client: aio.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lockstep.locks.session._MAX_IN_FLIGHT", 2)
    async with client.lock(name):
        waiters = [asyncio.create_task(use(client, name)) for _ in range(4)]
        await await_waiters(client, name, 2)
        await use(client, f"{name}/inner")
    assert len(set(await asyncio.gather(*waiters))) == 4


async def test_a_wait_ends_with_the_locks_that_its_task_holds(client: aio.Client, name: str) -> None:
    async def nest() -> None:
        outer = await client.lock(f"{name}/outer")
        with pytest.raises(SessionLostError):
            await client.lock(name)
        assert not outer.is_held
        await use(client, f"{name}/outer")

    async with client.session() as other, other.lock(name):
        nesting = asyncio.create_task(nest())
        await await_waiters(client, name, 1)
        await client.close_session((await client.get_lock(name)).waiters[0].session, at_once=True)
        await nesting


async def test_closing_the_client_ends_its_holds_and_waits(cluster: Cluster, client: aio.Client, name: str) -> None:
    async with aio.connect(*cluster.endpoints) as closing:
        held = await closing.lock(name)
        waiter = asyncio.create_task(use(closing, name))
        await await_waiters(client, name, 1)
    with pytest.raises(lockstep.LockstepError, match="closed"):
        await waiter
    assert await use(client, name) > held.token


def test_a_dropped_lock_warns_and_stays_held(cluster: Cluster, name: str, caplog: pytest.LogCaptureFixture) -> None:
    def warnings() -> list[str]:
        gc.collect()
        return [message.split()[0] for message in caplog.messages if name in message and "dropped" in message]

    with lockstep.connect(*cluster.endpoints) as client, client.session() as session:
        for one in session.lock(f"{name}/a", f"{name}/b").split():
            one.release()
        token = session.lock(name).token
        assert until("it warns", warnings) == [repr(name)]
        assert client.validate(name, token)


async def test_a_block_that_hangs_is_cancelled(client: aio.Client, name: str) -> None:
    async with client.lock(f"{name}/outer") as outer:
        with pytest.raises(RefusedError, match="longer than its max_hold"):
            async with client.lock(name, max_hold=0.2):
                await asyncio.Event().wait()
        await use(client, name)
        assert outer.is_held


def test_a_thread_that_hangs_loses_its_permit(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        with pytest.raises(RefusedError, match="STALE_TOKEN"), client.semaphore(name, 1, max_hold=0.2) as hung:
            assert hung.wait_lost()
            client.semaphore(name, 1).release()
        for wrong in (0, 0.01, -1, float("nan"), 1e9):
            with pytest.raises(lockstep.InvalidArgumentError, match="max_hold"):
                client.lock(name, max_hold=wrong)
