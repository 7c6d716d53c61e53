"""A block begins only while its hold is held, and one hold guards one block at a time."""

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import LeaseLostError, LockstepError, RefusedError, SessionLostError, aio

YEAR = 365 * 86_400
KINDS: dict[str, Callable[[Any, Any, str], Any]] = {
    "lock": lambda client, _, name: client.lock(name),
    "shared": lambda client, _, name: client.lock(name, shared=True),
    "several": lambda client, _, name: client.lock(name, f"{name}/b"),
    "permit": lambda client, _, name: client.semaphore(name, 1),
    "of a session": lambda _, session, name: session.lock(name),
    "lead": lambda _, session, name: session.lead(name),
    "candidate": lambda client, _, name: client.candidate(name).lead(),
    "run": lambda client, _, name: client.job(name, every=YEAR).next(),
}
each_kind = pytest.mark.parametrize("take", KINDS.values(), ids=KINDS)


@pytest.fixture(scope="module")
def blocking(cluster: Cluster) -> Iterator[lockstep.Client]:
    with lockstep.connect(*cluster.endpoints, request_timeout=30) as client:
        yield client


def run_block(guard: Any) -> None:
    with guard:
        pass


async def run_async_block(guard: Any) -> None:
    async with guard:
        pass


@each_kind
def test_a_hold_guards_one_block(blocking: lockstep.Client, name: str, take: Callable[..., Any]) -> None:
    with blocking.session() as session, ThreadPoolExecutor(1) as other:
        with take(blocking, session, name) as guard:
            with pytest.raises(LockstepError, match=r"guards another block: call `.*` for each block"):
                other.submit(run_block, guard).result()
            # As another request does that gets the same thread of a server's pool.
            with pytest.raises(LockstepError, match="guards another block"):
                contextvars.copy_context().run(run_block, guard)
            run_block(guard)
            assert (guard.is_held, blocking.validate(name, guard.token)) == (True, True)
        assert not blocking.validate(name, guard.token)
        with pytest.raises(LockstepError, match="already released"):
            run_block(guard)


@each_kind
async def test_a_hold_guards_one_async_block(client: aio.Client, name: str, take: Callable[..., Any]) -> None:
    async with client.session() as session:
        opening = take(client, session, name)
        async with opening as guard:
            for again in (guard, opening):
                with pytest.raises(LockstepError, match="for each block"):
                    await asyncio.create_task(run_async_block(again))
            assert await client.validate(name, guard.token)
        released = await take(client, session, f"{name}/released")
        await released.release()
        for hold in (guard, released):
            with pytest.raises(LockstepError, match="already released"):
                await run_async_block(hold)


def test_no_block_begins_with_a_hold_that_is_lost(blocking: lockstep.Client, name: str) -> None:
    overdue, entered = blocking.lock(name, max_hold=0.1), []
    with blocking.session() as session:
        closed = session.lock(f"{name}/closed")
    assert overdue.wait_lost()
    for hold, error in ((overdue, RefusedError), (closed, SessionLostError)):
        with pytest.raises(error), hold:
            entered.append(hold)
    assert entered == []


def test_a_block_may_begin_and_end_in_other_threads(blocking: lockstep.Client, name: str) -> None:
    lock, stack = blocking.lock(name), contextlib.ExitStack()
    with ThreadPoolExecutor(1) as first, ThreadPoolExecutor(1) as second:
        first.submit(stack.enter_context, lock).result()
        assert blocking.validate(name, lock.token)
        second.submit(stack.close).result()
    assert not blocking.validate(name, lock.token)


def test_a_nested_block_that_fails_leaves_its_period_due(blocking: lockstep.Client, name: str) -> None:
    job = blocking.job(name, every=YEAR)
    with job.next() as run, contextlib.suppress(ConnectionError), run:
        raise ConnectionError
    stop, runs = threading.Event(), []

    def handle(again: lockstep.Run) -> None:
        stop.set()
        runs.append(again)
        with ThreadPoolExecutor(1) as other:
            other.submit(run_block, again).result()

    assert not run.is_completed
    job.run(handle, stop=stop)
    assert [(again.start, again.is_completed) for again in runs] == [(run.start, True)]


def test_a_delivery_guards_one_block(blocking: lockstep.Client, name: str) -> None:
    queue = blocking.queue(name)
    queue.create(partitions=1)
    with queue.producer() as producer, queue.consumer() as consumer, ThreadPoolExecutor(1) as other:
        producer.publish("job")
        with consumer.receive() as delivery, pytest.raises(LockstepError, match="guards another block"):
            other.submit(run_block, delivery).result()
        with pytest.raises(LeaseLostError):
            run_block(delivery)
    until("it is acknowledged", lambda: queue.describe().totals.acknowledged == 1)


async def test_a_handler_may_begin_a_block_of_its_own(client: aio.Client, name: str) -> None:
    queue, stop = client.queue(name), asyncio.Event()
    await queue.create(partitions=1)
    await (await queue.producer()).publish("job")

    async def handle(delivery: aio.Delivery) -> None:
        stop.set()
        await asyncio.create_task(run_async_block(delivery))

    await queue.work(handle, stop=stop)
    assert (await queue.describe()).totals.acknowledged == 1
