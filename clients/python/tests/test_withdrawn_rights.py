"""What waits under a right, or goes on in its name, ends when that right is taken away, on every node."""

import asyncio
import http.client
import io
import json
import signal
import socket
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from cluster import until
from deployment import Deployment, User
from programs import options_of

from lockstep import RefusedError, aio

LIMIT = 60


def connect(deployment: Deployment, user: User) -> Any:
    return aio.connect(deployment.endpoint, **options_of(deployment, user))


def gateway(deployment: Deployment, user: User, method: str, *, within_ms: int = 0, **fields: Any) -> Any:
    """Return the answer, or the refusal."""
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {user.token}"}
    headers |= {"Connect-Timeout-Ms": str(within_ms)} if within_ms else {}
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


@pytest.mark.parametrize("change", [("rm", "absent"), ("add", "absent", "--allow=lock use other")])
def test_a_wait_without_a_call_is_withdrawn(deployment: Deployment, name: str, change: tuple[str, ...]) -> None:
    def acquire(user: User) -> str:
        opened = gateway(deployment, user, "session.v1.SessionService/OpenSession", ttlMs=600_000)
        session = {key: opened[key] for key in ("sessionId", "sessionSecret")}
        operation = {"locks": [{"name": name, "mode": "LOCK_MODE_EXCLUSIVE"}], "wait": {"timeoutMs": 600_000}}

        def arrived() -> bool:
            method = "lock.v1.LockService/Acquire"
            gateway(deployment, user, method, within_ms=300, serial=1, operation=operation, **session)
            return opened["sessionId"] in sessions("holders") + sessions("waiters")

        until("it holds or waits", arrived)
        return str(opened["sessionId"])

    def sessions(kind: str) -> list[str]:
        found = gateway(deployment, deployment.admin, "lock.v1.LockService/GetLock", name=name)
        return [one["sessionId"] for one in found["lock"].get(kind, ())]

    absent, other = (deployment.user(who, f"lock use {name}") for who in ("absent", "bystander"))
    holder, _, bystander = acquire(absent), acquire(absent), acquire(other)
    deployment.ctl("user", *change)
    assert (sessions("holders"), sessions("waiters")) == ([holder], [bystander])


@contextmanager
def redis(deployment: Deployment, at: int, user: User) -> Iterator[io.BufferedRWPair]:
    host, port = deployment.redis_addresses[at].rsplit(":", 1)
    plain = socket.create_connection((host, int(port)), LIMIT)
    with deployment.tls.wrap_socket(plain, server_hostname=host) as secure, secure.makefile("rwb") as link:
        assert command(link, f"AUTH {user.token}") == b"+OK\r\n"
        yield link


def send(link: io.BufferedRWPair, line: str) -> None:
    link.write(f"{line}\r\n".encode())
    link.flush()


def command(link: io.BufferedRWPair, line: str) -> bytes:
    send(link, line)
    return link.readline()


def post(link: http.client.HTTPSConnection, user: User, method: str, **fields: Any) -> None:
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {user.token}"}
    link.request("POST", f"/lockstep.{method}", json.dumps(fields), headers)


@pytest.fixture
def own(tmp_path: Path) -> Iterator[Deployment]:
    """A cluster whose nodes the test may stop."""
    deployment = Deployment(tmp_path, {"SHARDS": "1"})
    yield deployment
    deployment.stop()


def test_a_node_that_was_paused_serves_no_removed_user_and_refuses_no_other(own: Deployment) -> None:
    at = 2
    own.ctl("queue", "create", "q")
    gone, stays = (own.user(who, "queue use q", "cache use *") for who in ("gone", "stays"))
    with ExitStack() as stack:
        link = stack.enter_context(redis(own, at, gone))
        until("the database exists", lambda: command(link, "SET before 1") == b"+OK\r\n")
        calls = []
        for user in [gone] * 8 + [stays]:
            call = http.client.HTTPSConnection(own.http_addresses[at], timeout=LIMIT, context=own.tls)
            post(stack.enter_context(closing(call)), user, "queue.v1.QueueService/GetQueue", name="q")
            call.getresponse().read()
            calls.append((call, user))
        own.signal(at, signal.SIGSTOP)
        others = ",".join(address for address in own.endpoints if address != own.endpoints[at])
        own.ctl(f"--endpoints={others}", "--only-endpoints", "user", "rm", "gone")
        for call, user in calls:
            post(call, user, "queue.v1.QueueService/Publish", queue="q", messages=[{"key": user.name}])
        send(link, "SET after 1")
        own.signal(at, signal.SIGCONT)
        assert [call.getresponse().status for call, _ in calls] == [401] * 8 + [200]
        # The node may also close the connection, because it has stalled.
        with suppress(OSError):
            assert link.readline() != b"+OK\r\n"


def test_a_node_that_was_paused_gives_the_blocked_commands_of_a_removed_user_nothing(own: Deployment) -> None:
    gone, stays = (own.user(who, "cache use *") for who in ("gone", "stays"))
    status = json.loads(own.ctl("status", "-o", "json"))
    leaders = {shard["leader"] for shard in status["shards"]}
    name = next(node["name"] for node in status["nodes"] if node["node_id"] not in leaders)
    at = int(name.removeprefix("node-")) - 1
    with ExitStack() as stack:
        writer = stack.enter_context(redis(own, (at + 1) % 3, stays))
        until("the database exists", lambda: command(writer, "SET before 1") == b"+OK\r\n")
        waits = [stack.enter_context(redis(own, at, gone)) for _ in range(16)]
        for number, link in enumerate(waits):
            send(link, "BLPOP list 0" if number % 2 else "XREAD BLOCK 0 STREAMS stream 0")

        def are_all_blocked() -> bool:
            return b"blocked_clients:16" in writer.read(int(command(writer, "INFO clients")[1:]) + 2)

        until("all wait", are_all_blocked)
        own.signal(at, signal.SIGSTOP)
        others = ",".join(address for address in own.endpoints if address != own.endpoints[at])
        own.ctl(f"--endpoints={others}", "--only-endpoints", "user", "rm", "gone")
        assert command(writer, "RPUSH list" + " secret" * 8) == b":8\r\n"
        command(writer, "XADD stream * field secret")
        writer.readline()
        own.signal(at, signal.SIGCONT)
        for link in waits:
            with suppress(OSError):
                assert not link.readline().startswith(b"*")
        assert command(writer, "LLEN list") == b":8\r\n"


def test_a_node_without_the_meta_shard_serves_only_what_is_vital(own: Deployment) -> None:
    def ask(user: User, method: str, **fields: Any) -> Any:
        with closing(http.client.HTTPSConnection(own.http_addresses[0], timeout=LIMIT, context=own.tls)) as call:
            post(call, user, method, **fields)
            return json.load(call.getresponse())

    def refusal(user: User) -> str:
        return str(ask(user, "auth.v1.AuthService/DeleteUser", name="").get("reason"))

    user = own.user("stored", "cluster admin *")
    for at in (1, 2):
        own.signal(at, signal.SIGSTOP)
    until("the lease is over", lambda: refusal(user) == "RIGHTS_NOT_READY", LIMIT)
    assert refusal(own.admin) == "INVALID_ARGUMENT"
    assert "reason" not in ask(user, "cluster.v1.ClusterService/GetStatus")
    for at in (1, 2):
        own.signal(at, signal.SIGCONT)
    until("the lease is renewed", lambda: refusal(user) == "INVALID_ARGUMENT")


async def test_a_node_whose_lease_ran_out_in_a_pause_keeps_sessions_and_producers(own: Deployment) -> None:
    own.ctl("queue", "create", "q")
    own.user("gone", "lock use *")
    user = own.user("stays", "queue use q", "lock use *")
    paused, *others = own.endpoints
    async with aio.connect(paused, **options_of(own, user) | {"only_endpoints": True}) as client:
        hold = await (await client.session(ttl=60)).lock("a")
        producer = await client.queue("q").producer()
        await producer.publish("before")
        own.signal(0, signal.SIGSTOP)
        await asyncio.to_thread(own.ctl, f"--endpoints={','.join(others)}", "--only-endpoints", "user", "rm", "gone")
        own.signal(0, signal.SIGCONT)
        await producer.publish("after")
        assert hold.is_held
        await hold.release()


async def test_a_subscription_is_suspended_while_its_maker_lacks_a_right(own: Deployment, tmp_path: Path) -> None:
    async def delivered(ops: aio.Client, word: str) -> list[str]:
        """Publish to both topics, and return the queues that have got it."""
        for topic in pairs:
            await (await ops.topic(topic).producer()).publish(word)
        found = {queue: own.ctl("-o", "json", "queue", "peek", queue) for queue in pairs.values()}
        return [queue for queue, messages in found.items() if word in messages]

    pairs = {"salaries": "team-in", "team-out": "payments"}
    team = own.user("team", "queue use team-*", "queue use salaries", "queue use payments")
    async with connect(own, own.admin) as ops, connect(own, team) as client:
        for topic, queue in pairs.items():
            await ops.queue(queue).create()
            await ops.topic(topic).create()
            await client.topic(topic).subscribe(queue)
        assert await delivered(ops, "first") == ["team-in", "payments"]
        await ops.admin().put_user("team", rules=["queue use team-*"])
        assert await delivered(ops, "second") == []
        own.ctl("backup", "save", str(tmp_path / "backup"))
        await ops.admin().put_user("team", rules=["queue use team-*", "queue use salaries"])
        assert await delivered(ops, "third") == ["team-in"]
        await ops.topic("team-out").subscribe("payments")
        await ops.admin().delete_user("team")
        assert await delivered(ops, "fourth") == ["payments"]
        assert "first" in own.ctl("-o", "json", "queue", "peek", "team-in")

    (tmp_path / "restored").mkdir()
    restored = Deployment(tmp_path / "restored", {"SHARDS": "1"}, nodes=1)
    try:
        restored.ctl("backup", "restore", str(tmp_path / "backup"))
        async with connect(restored, restored.admin) as ops:
            found = [(one.makers, one.suspended) for one in (await ops.list_topics()).items]
        assert found == [({queue: "team"}, {queue}) for queue in pairs.values()]
    finally:
        restored.stop()


async def test_dead_letters_stay_while_the_maker_lacks_a_right(deployment: Deployment, name: str) -> None:
    async def give_up() -> Any:
        """Return the queue's description once the message has found its place."""
        await (await source.producer()).publish("x")
        fields = {"queue": source.name}
        [delivery] = gateway(deployment, user, "queue.v1.QueueService/Receive", waitMs=20_000, **fields)["deliveries"]
        settlements = [{"receipt": delivery["receipt"], "reject": {}}]
        assert "reason" not in gateway(
            deployment, user, "queue.v1.QueueService/Settle", settlements=settlements, **fields
        )
        async with asyncio.timeout(LIMIT):
            while (found := await source.describe()).depth.moving:
                pass
        return found.depth.dead, (await target.describe()).depth.ready, found.suspended_dead_letter_maker

    user = deployment.user("router", f"queue use {name}/*")
    async with connect(deployment, deployment.admin) as ops, connect(deployment, user) as client:
        source, target = client.queue(f"{name}/own"), ops.queue(f"{name}/payments")
        await target.create()
        await source.declare(dead_letter_queue=target.name)
        assert await give_up() == (0, 1, None)
        assert not (await ops.queue(source.name).update(max_deliveries=7)).settings.get("labels")
        await ops.admin().put_user(user.name, rules=[f"queue use {source.name}"])
        assert await give_up() == (1, 1, user.name)
        await ops.queue(source.name).update(max_deliveries=8)
        assert await give_up() == (1, 2, None)
