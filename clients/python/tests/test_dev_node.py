"""`lockstep-node dev`, and the fixture that starts it."""

import contextlib
import http.client
import json
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster import Cluster, program, until

import lockstep
from lockstep.testing import DevNode

# Far below the TTLs and leases here, so that nothing runs out by itself.
LIMIT = 60
HOUR = 3_600


@pytest.fixture(scope="module")
def dev() -> Iterator[DevNode]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LOCKSTEP_NODE_BIN", str(program("lockstep-node")))
        with DevNode() as node:
            yield node


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the nodes that a test starts keep their data."""
    (directory := tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    monkeypatch.setenv("LOCKSTEP_NODE_BIN", str(program("lockstep-node")))
    return directory


@contextlib.contextmanager
def running(*command: str | Path) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def post(address: str, body: str, **headers: str) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=LIMIT)) as connection:
        connection.request("POST", "/dev/expire", body, {"content-type": "application/json"} | headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


@pytest.mark.parametrize("ending", [None, signal.SIGTERM, signal.SIGINT], ids=["stdin", "SIGTERM", "SIGINT"])
def test_it_prints_one_line_and_leaves_nothing_behind(temporary: Path, ending: signal.Signals | None) -> None:
    with running(program("lockstep-node"), "dev", "--fixture") as node:
        addresses = json.loads(node.stdout.readline())
        assert list(addresses) == ["client", "http", "redis", "sqs"]
        assert all(address.startswith("127.0.0.1:") for address in addresses.values())
        assert len(list(temporary.iterdir())) == 1
        if ending is None:
            node.stdin.close()
        else:
            node.send_signal(ending)
        assert (node.wait(LIMIT), node.stdout.read(), node.stderr.read()) == (0, "", "")
    assert list(temporary.iterdir()) == []


def test_the_next_node_removes_only_what_a_killed_one_has_left(temporary: Path) -> None:
    (temporary / "lockstep-dev-notes").mkdir()
    with DevNode():
        kept = set(temporary.iterdir())
        with running(program("lockstep-node"), "dev", "--fixture") as killed:
            assert killed.stdout.readline()
        assert len(set(temporary.iterdir()) - kept) == 1
        DevNode().close()
        assert (len(kept), set(temporary.iterdir())) == (2, kept)


def test_it_ends_with_a_test_that_is_killed(temporary: Path) -> None:
    code = "from lockstep.testing import DevNode; node = DevNode(); print(flush=True); input()"
    with running(sys.executable, "-c", code) as test:
        assert test.stdout.readline() == "\n"
        assert len(list(temporary.iterdir())) == 1
    until("the node has cleaned up", lambda: not list(temporary.iterdir()))


def test_the_settings_of_a_real_node_or_client_do_not_apply(temporary: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    elsewhere = temporary.parent / "elsewhere"
    for name in ("CONFIG", "DATA_DIR", "TLS_DIR", "AUTH_DIR", "CA", "TOKEN_FILE"):
        monkeypatch.setenv(f"LOCKSTEP_{name}", str(elsewhere))
    monkeypatch.setenv("LOCKSTEP_REPLICATION_FACTOR", "3")
    with DevNode() as node, node.client.lock("a") as lock:
        assert lock.is_held
    assert not elsewhere.exists()


def test_a_usual_port_that_is_taken_is_named(temporary: Path) -> None:
    with contextlib.ExitStack() as taken:
        # If that fails, another program has taken it.
        with contextlib.suppress(OSError):
            taken.enter_context(socket.create_server(("127.0.0.1", 7400)))
        with running(program("lockstep-node"), "dev") as node:
            assert node.wait(LIMIT) == 1
            complaint = node.stderr.read()
    assert "cannot listen on 127.0.0.1:7400 for clients" in complaint
    assert "--fixture" in complaint
    assert list(temporary.iterdir()) == []


def test_a_missing_program_is_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("LOCKSTEP_NODE_BIN", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(lockstep.LockstepError, match=r"cannot run lockstep-node: .*make build.*LOCKSTEP_NODE_BIN"):
        DevNode()


def test_the_redis_and_sqs_ports_serve(dev: DevNode, name: str) -> None:
    host, port = dev.redis_address.split(":")
    with socket.create_connection((host, int(port)), LIMIT) as redis:
        redis.sendall(b"INCR visits\r\n")
        assert redis.recv(100) == b":1\r\n"
    with contextlib.closing(http.client.HTTPConnection(dev.sqs_address, timeout=LIMIT)) as sqs:
        headers = {"content-type": "application/x-amz-json-1.0", "x-amz-target": "AmazonSQS.CreateQueue"}
        sqs.request("POST", "/", json.dumps({"QueueName": name.removeprefix("test/")}), headers)
        assert dev.sqs_address in json.load(sqs.getresponse())["QueueUrl"]


def test_an_expired_lock_is_lost_and_goes_to_its_waiter(dev: DevNode, name: str) -> None:
    client = dev.client
    with client.session(ttl=HOUR) as holder, client.session(ttl=HOUR) as waiter, ThreadPoolExecutor() as pool:
        first = holder.lock(name)
        waiting = pool.submit(waiter.lock, name, timeout=LIMIT)
        until("the second waits", lambda: client.get_lock(name).waiters)
        assert dev.expire_lock(name) == 1
        assert not client.validate(name, first.token)
        assert holder.wait_lost(LIMIT)
        with pytest.raises(lockstep.SessionLostError, match="SESSION_EXPIRED"):
            holder.lock("another")
        with waiting.result() as second:
            assert second.token > first.token
    assert dev.expire_lock(name) == 0


def test_all_holders_of_a_semaphore_expire_or_one_session(dev: DevNode, name: str) -> None:
    sessions = [dev.client.session(ttl=HOUR) for _ in range(3)]
    holds = [session.semaphore(name, 3) for session in sessions]
    assert [dev.expire_session(sessions[0].id) for _ in range(2)] == [1, 0]
    assert [dev.client.validate(name, hold.token) for hold in holds] == [False, True, True]
    assert dev.expire_lock(name) == 2
    assert all(session.wait_lost(LIMIT) for session in sessions)


def test_an_expired_lease_is_like_one_that_ran_out(dev: DevNode, name: str) -> None:
    queue, other = dev.client.queue(name), dev.client.queue(f"{name}/other")
    queue.create(visibility=HOUR, max_deliveries=2, count_timeouts=True)
    other.create(visibility=HOUR)
    with queue.producer() as producer, other.producer() as other_producer:
        for key in "abcdef":
            producer.publish(lockstep.Message(key, key=key))
        other_producer.publish("stays")
    assert dev.expire_leases(name) == 0
    with queue.consumer() as consumer, other.consumer() as bystander:
        stays = bystander.receive(LIMIT)
        first = [consumer.receive(LIMIT) for _ in range(6)]
        assert len({delivery.partition for delivery in first}) > 1
        assert dev.expire_leases(name) == 6
        again = [consumer.receive(LIMIT) for _ in range(6)]
        assert sorted((it.data.decode(), it.attempts) for it in again) == [(key, 1) for key in "abcdef"]
        for delivery in first:
            with pytest.raises(lockstep.LeaseLostError):
                delivery.ack()
        consumer.ack_many(again[1:])
        assert dev.expire_leases(name) == 1
        assert [letter.message.data for letter in queue.dead_letters()] == [again[0].data]
        stays.ack()


def test_by_default_a_timeout_counts_only_for_a_message_that_was_alone(dev: DevNode, name: str) -> None:
    queue = dev.client.queue(name)
    queue.create(visibility=HOUR)
    with queue.producer() as producer, queue.consumer() as consumer:
        producer.publish("alone")
        held = [consumer.receive(LIMIT)]
        assert dev.expire_leases(name) == 1
        with consumer.receive(LIMIT) as again:
            assert again.attempts == 1
        for data in ("one", "of several"):
            producer.publish(data)
            held.append(consumer.receive(LIMIT))
        assert dev.expire_leases(name) == 2
        for _ in range(2):
            with consumer.receive(LIMIT) as again:
                assert again.attempts == 0


@pytest.mark.parametrize(
    ("body", "headers", "status", "words"),
    [
        ("{}", {}, 400, '{"lock": "NAME"}'),
        ('{"lock": "a", "queue": "b"}', {}, 400, '{"lock": "NAME"}'),
        ('{"session": 1}', {}, 400, '{"session": "ID"}'),
        ('{"session": "ab"}', {}, 400, "in decimal"),
        ('{"lock": ""}', {}, 400, "lock"),
        ('{"queue": "missing"}', {}, 400, "missing"),
        ('{"lock": "a"}', {"content-type": "text/plain"}, 400, "application/json"),
        ('{"lock": "a"}', {"host": "example.com"}, 403, "no name of this cluster"),
    ],
)
def test_a_bad_request_is_refused(dev: DevNode, body: str, headers: dict[str, str], status: int, words: str) -> None:
    answer = post(dev.http_address, body, **headers)
    assert (answer[0], words in answer[1]) == (status, True), answer


def test_a_real_node_expires_nothing(node: Cluster) -> None:
    assert post(node.http_addresses[0], '{"lock": "a"}')[0] == 404


def test_neither_the_client_nor_the_plugin_imports_more_than_it_needs() -> None:
    for module, unwanted in (("lockstep.testing", "pytest"), ("pytest_lockstep", "lockstep")):
        code = f"import sys, {module}; assert {unwanted!r} not in sys.modules"
        subprocess.run([sys.executable, "-c", code], check=True)
