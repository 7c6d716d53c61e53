"""`Queue.work`, blocking and with asyncio."""

import asyncio
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import InvalidArgumentError, RefusedError, aio

# Each handler says that it has begun, and then waits for a byte.
WORKERS = {
    "blocking": """
import os, sys, lockstep
def handle(delivery):
    sys.stdout.write("begun\\n")
    os.read(0, 1)
with lockstep.connect(sys.argv[1]) as client:
    client.queue(sys.argv[2]).work(handle, concurrency=2)
""",
    "asyncio": """
import asyncio, os, sys
from lockstep import aio
async def handle(delivery):
    print("begun")
    await asyncio.to_thread(os.read, 0, 1)
async def main():
    async with aio.connect(sys.argv[1]) as client:
        await client.queue(sys.argv[2]).work(handle, concurrency=2)
asyncio.run(main())
""",
}
FAILURES = {b"error": ValueError("bad"), b"exit": SystemExit(3), b"cancelled": asyncio.CancelledError()}


@contextmanager
def busy_worker(cluster: Cluster, name: str, kind: str) -> Iterator[tuple[lockstep.Queue, subprocess.Popen[bytes]]]:
    """A worker that handles two of five messages, and has got SIGTERM."""
    with lockstep.connect(*cluster.endpoints) as client:
        queue = client.queue(name)
        queue.create(partitions=1)
        with queue.producer() as producer:
            for _ in range(5):
                producer.publish("job")
        command = [sys.executable, "-u", "-c", WORKERS[kind], cluster.endpoints[0], name]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as worker:
            try:
                assert [worker.stdout.readline() for _ in range(2)] == [b"begun\n"] * 2
                worker.send_signal(signal.SIGTERM)
                until("the signal is handled", lambda: not catches_sigterm(worker.pid))
                yield queue, worker
            finally:
                worker.kill()


def catches_sigterm(pid: int) -> bool:
    mask = Path(f"/proc/{pid}/status").read_text().partition("SigCgt:")[2].split()[0]
    return bool(int(mask, 16) >> (signal.SIGTERM - 1) & 1)


@pytest.mark.parametrize("kind", WORKERS)
def test_sigterm_finishes_what_was_begun_and_begins_nothing(cluster: Cluster, name: str, kind: str) -> None:
    with busy_worker(cluster, name, kind) as (queue, worker):
        assert worker.communicate(b"..", timeout=60)[0] == b""
        info = queue.describe()
        assert (worker.returncode, info.depth) == (0, lockstep.Depth(3, 0, 0, 0))
        assert (info.totals.acknowledged, info.totals.failed) == (2, 0)


@pytest.mark.parametrize("kind", WORKERS)
def test_a_second_signal_does_not_wait(cluster: Cluster, name: str, kind: str) -> None:
    with busy_worker(cluster, name, kind) as (_, worker):
        worker.send_signal(signal.SIGTERM)
        assert worker.wait(60) == -signal.SIGTERM


def check_dead_letters(letters: list[lockstep.DeadLetter], log: str) -> None:
    errors = {letter.message.data: letter.last_error for letter in letters}
    assert (errors[b"error"], errors[b"rejected"]) == ("ValueError: bad", "never")
    assert "SystemExit" in errors[b"exit"]
    assert "CancelledError" in errors[b"cancelled"]
    assert (len(errors), log.count("failed in try 1")) == (4, 3)


def test_threads_survive_what_handlers_raise(cluster: Cluster, name: str, caplog: pytest.LogCaptureFixture) -> None:
    stop, together = threading.Event(), threading.Barrier(3)

    def handle(delivery: lockstep.Delivery) -> None:
        if delivery.data in FAILURES:
            raise FAILURES[delivery.data]
        if delivery.data == b"rejected":
            delivery.reject(error="never")
        else:
            together.wait(60)
            stop.set()

    with lockstep.connect(*cluster.endpoints) as client:
        queue = client.queue(name)
        with pytest.raises(RefusedError, match="QUEUE_NOT_FOUND"):
            queue.work(handle)
        with pytest.raises(InvalidArgumentError, match="cannot await"):
            queue.work(asyncio.sleep)
        queue.create(partitions=1, max_deliveries=1)
        with queue.producer() as producer:
            for data in (*FAILURES, "rejected", "good", "good", "good"):
                producer.publish(data)
        queue.work(handle, concurrency=3, stop=stop)
        assert queue.describe().totals.acknowledged == 3
        check_dead_letters(queue.dead_letters(), caplog.text)
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


async def test_tasks_survive_what_handlers_raise(
    client: aio.Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    stop, together = asyncio.Event(), asyncio.Barrier(3)

    async def handle(delivery: aio.Delivery) -> None:
        if delivery.data in FAILURES:
            raise FAILURES[delivery.data]
        if delivery.data == b"rejected":
            await delivery.reject(error="never")
        else:
            await together.wait()
            stop.set()

    queue = client.queue(name)
    with pytest.raises(RefusedError, match="QUEUE_NOT_FOUND"):
        await queue.work(handle)
    await queue.create(partitions=1, max_deliveries=1)
    async with queue.producer() as producer:
        for data in (*FAILURES, "rejected", "good", "good", "good"):
            await producer.publish(data)
    await asyncio.wait_for(queue.work(handle, concurrency=3, stop=stop), 60)
    assert (await queue.describe()).totals.acknowledged == 3
    check_dead_letters(await queue.dead_letters(), caplog.text)


async def test_a_cancelled_worker_gives_its_messages_back(client: aio.Client, name: str) -> None:
    queue, began = client.queue(name), asyncio.Event()

    async def hang(_: aio.Delivery) -> None:
        began.set()
        await asyncio.Future()

    await queue.create()
    await (await queue.producer()).publish("job")
    working = asyncio.create_task(queue.work(hang))
    await began.wait()
    working.cancel()
    await asyncio.wait([working])
    assert [(seen.state, seen.attempts) for seen in await queue.peek()] == [("ready", 0)]
