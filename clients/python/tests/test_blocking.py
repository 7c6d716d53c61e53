"""The blocking client."""

import concurrent.futures
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest
from cluster import Cluster

import lockstep
from lockstep.background import call_soon


@pytest.fixture
def client(cluster: Cluster) -> Iterator[lockstep.Client]:
    with lockstep.connect(*cluster.endpoints) as client:
        yield client


def test_locks(cluster: Cluster, client: lockstep.Client, name: str) -> None:
    with client.session() as session, client.session() as other:
        with session.lock(name, f"{name}/b", timeout=5) as lock:
            assert lock.is_held
            assert lock.tokens[name] == lock.token
            with pytest.raises(lockstep.LockTimeoutError):
                other.lock(name, timeout=0)
        with session.semaphore(name, 2), session.lead(f"{name}/web", "a") as leadership:
            leadership.proclaim("b")
            assert client.leader(f"{name}/web") == lockstep.Leader(leadership.token, b"b")
        with pytest.raises(lockstep.SessionLostError, match="before its block ended"), session.lock(name) as lock:
            cluster.ctl("session", "close", session.id)
            assert lock.wait_lost(timeout=10)


def test_queues(client: lockstep.Client, name: str) -> None:
    queue = client.queue(name)
    queue.create()
    with queue.producer() as producer, queue.consumer() as consumer:
        answers = [producer.send(str(at)) for at in range(100)]
        assert all(answer.result(timeout=10).sequence for answer in answers)
        seen = set()
        for delivery in consumer:
            with delivery:
                seen.add(int(delivery.data))
            if len(seen) == len(answers):
                break
        assert consumer.receive(timeout=0.1) is None
    assert seen == set(range(100))


def test_a_producer_waits_for_room_and_keeps_the_order(client: lockstep.Client, name: str) -> None:
    queue = client.queue(name)
    queue.create(partitions=1)
    large = bytes(900_000)
    with queue.producer() as producer:
        answers = [producer.send(large) for _ in range(40)]
    places = [answer.result(timeout=0).sequence for answer in answers]
    assert places == sorted(places, key=int)
    with pytest.raises(lockstep.LockstepError, match="closed"):
        producer.publish("x")
    queue.delete()


def test_sends_keep_their_order_around_invalid_and_cancelled_ones(client: lockstep.Client, name: str) -> None:
    queue, go_on = client.queue(name), threading.Event()
    queue.create(partitions=1)
    with queue.producer() as producer:
        call_soon(go_on.wait)  # so that the producer has taken none when one is cancelled
        try:
            first, cancelled, invalid, *rest = map(producer.send, ["a", "x", bytes(2 << 20), "b", "c"])
            assert cancelled.cancel()
        finally:
            go_on.set()
        producer.publish("d")
        producer.flush()
        assert not concurrent.futures.wait([first, cancelled, invalid, *rest], timeout=0).not_done
    assert isinstance(invalid.exception(), lockstep.InvalidArgumentError)
    assert "closed" in str(producer.send("late").exception(timeout=60))
    assert [peeked.message.data for peeked in queue.peek()] == [b"a", b"b", b"c", b"d"]


def test_cache(client: lockstep.Client, name: str) -> None:
    cache = client.cache(name)
    cache.create()
    assert cache.increment("visits", 2) == 2
    assert cache.get("visits").value == b"2"


def test_no_node_is_there() -> None:
    with pytest.raises(lockstep.UnreachableError, match="127"):
        lockstep.connect("127.0.0.1:1", request_timeout=0.5)
    with pytest.raises(lockstep.InvalidArgumentError, match="host:port"):
        lockstep.connect("https://a/b")


PAUSED = """
import sys, lockstep
with lockstep.connect(sys.argv[1]) as client, client.session(ttl=1) as session:
    lock = session.lock(sys.argv[2])
    print("held", flush=True)
    sys.stdin.readline()
    print(lock.is_held)
"""


def test_a_process_that_was_paused_knows_that_its_lock_is_lost(
    cluster: Cluster, client: lockstep.Client, name: str
) -> None:
    command = [sys.executable, "-c", PAUSED, cluster.endpoints[0], name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "held\n"
        process.send_signal(signal.SIGSTOP)
        with client.session() as session, session.lock(name, timeout=20):
            process.send_signal(signal.SIGCONT)
            assert process.communicate("\n", timeout=20)[0] == "False\n"


def test_a_fork_has_no_client_and_does_no_harm(client: lockstep.Client, name: str) -> None:
    for _ in range(50):
        child = os.fork()
        if child == 0:
            try:
                client.leader("x")
            except RuntimeError:
                os._exit(0)
            os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
    assert client.leader(name) is None
