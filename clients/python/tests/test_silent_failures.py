"""Nothing hangs or is dropped without a word, however a program arranges its threads, processes and loops."""

import asyncio
import functools
import re
from collections.abc import Iterator

import pytest
from cluster import Cluster
from programs import run

import lockstep
from lockstep import aio

UNCLOSED = """
import asyncio, multiprocessing, sys, lockstep

def send():
    producer = lockstep.connect(request_timeout=60).queue(sys.argv[1]).producer()
    for _ in range(100):
        producer.send("job")

async def send_and_return():
    client = await lockstep.aio.connect()
    await (await client.queue(sys.argv[1] + "/other").producer()).send("job")

asyncio.run(send_and_return())
multiprocessing.get_context("fork").Process(target=send).start()
send()
"""
THREE_WORKERS = """
import asyncio, os, signal, sys, threading, lockstep
began, signalled = threading.Barrier(4), threading.Event()

def handle(_):
    began.wait()
    signalled.wait()

def in_a_thread():
    with lockstep.connect() as client:
        client.queue(sys.argv[1]).work(handle, concurrency=1)

def terminate():
    began.wait()
    os.kill(os.getpid(), signal.SIGTERM)
    signalled.set()

async def main():
    async with lockstep.aio.connect() as client:
        work = client.queue(sys.argv[1]).work
        await asyncio.gather(*(work(lambda it: asyncio.to_thread(handle, it), concurrency=1) for _ in range(2)))

threads = [threading.Thread(target=target) for target in (in_a_thread, terminate)]
[thread.start() for thread in threads]
asyncio.run(main())
[thread.join() for thread in threads]
assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
"""


def failures(log: str, cause: str) -> int:
    return sum(map(int, re.findall(rf"(\d+) message\(s\) sent to .*{cause}", log)))


def test_failed_sends_are_logged(cluster: Cluster, name: str, caplog: pytest.LogCaptureFixture) -> None:
    with lockstep.connect(*cluster.endpoints) as client, client.queue(name).producer() as producer:
        with pytest.raises(lockstep.RefusedError):
            producer.publish("raised, and so not logged")
        for _ in range(100):
            producer.send("job")
        producer.flush()
        producer.send(bytes(2 << 20))
    assert (failures(caplog.text, "QUEUE_NOT_FOUND"), failures(caplog.text, "at most")) == (100, 1)


def test_an_exit_flushes_or_logs(cluster: Cluster, name: str) -> None:
    cluster.ctl("queue", "declare", name)
    _, log = run(cluster, UNCLOSED, name)
    with lockstep.connect(*cluster.endpoints) as client:
        assert (client.queue(name).depth().ready, failures(log, ""), failures(log, "loop ended")) == (200, 1, 1)


def test_one_signal_drains_all_workers(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        queue = client.queue(name)
        queue.create(partitions=1)
        for job in "abc":
            queue.producer().publish(job)
        run(cluster, THREE_WORKERS, name)
        assert queue.describe().totals.acknowledged == 3


async def test_a_handler_of_the_wrong_kind_is_refused(client: aio.Client, name: str) -> None:
    queue, sent = client.queue(name), []

    def send(mail: aio.Delivery) -> None:
        sent.append(mail.data)

    def generate(mail: aio.Delivery) -> Iterator[bytes]:
        yield mail.data

    await queue.create()
    await (await queue.producer()).publish("mail")
    for handler in (send, functools.partial(send), generate):
        with pytest.raises(TypeError, match="handler"):
            await asyncio.wait_for(queue.work(handler), 60)
    with pytest.raises(TypeError, match="yield"):
        lockstep.Queue(queue).work(generate)
    assert sent == []
    # Only its result shows that this one is not asynchronous.
    with pytest.raises(TypeError, match="async def"):
        await queue.work(lambda mail: sent.append(mail.data))
    assert (sent, (await queue.describe()).totals.acknowledged) == ([b"mail"], 1)


async def test_another_event_loop_is_refused(client: aio.Client, name: str) -> None:
    queue = client.queue(name)
    await queue.create()
    session, producer, consumer = await client.session(), await queue.producer(), await queue.consumer()
    for call in (session.lock(name), producer.publish("job"), consumer.receive(), queue.depth()):
        with pytest.raises(RuntimeError, match="another event loop"):
            await asyncio.to_thread(asyncio.run, asyncio.wait_for(call, 60))
