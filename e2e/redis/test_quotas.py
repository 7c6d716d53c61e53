"""A tenant is held to its quota, and is judged as a whole on a full node."""

import contextlib
import http.client
import itertools
import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import lockstep
import pytest
from cluster import Cluster, until
from deployment import Deployment, User

from wire import Wire

MIB = 1 << 20
TAKE_JOB = """
local job = redis.call('RPOP', KEYS[1])
redis.call('ZADD', KEYS[2], 1, job)
return job
"""

Call = Callable[..., Any]


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    cluster = Deployment(tmp_path_factory.mktemp("quotas"), {"SHARDS": "2"}, nodes=1)
    yield cluster
    cluster.stop()


@contextlib.contextmanager
def running(directory: Path, nodes: int, **settings: str) -> Iterator[Cluster]:
    directory.mkdir(exist_ok=True)
    cluster = Cluster(directory, nodes, settings)
    try:
        yield cluster
    finally:
        cluster.stop()


def gateway(cluster: Cluster, at: int = 0, user: User | None = None) -> Call:
    """Calls through one node. They return the answer, or else the refusal, and are not retried."""
    address = cluster.http_addresses[at]
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {user.token}"} if user else {})

    def call(method: str, **fields: Any) -> Any:
        if isinstance(cluster, Deployment):
            connection: http.client.HTTPConnection = http.client.HTTPSConnection(address, context=cluster.tls)
        else:
            connection = http.client.HTTPConnection(address)
        with contextlib.closing(connection):
            connection.request("POST", f"/lockstep.{method}", json.dumps(fields), headers)
            return json.loads(connection.getresponse().read())

    return call


def publish(call: Call, queue: str, *messages: dict[str, Any]) -> Any:
    return call("queue.v1.QueueService/Publish", queue=queue, messages=messages or [{}])


def delayed(count: int) -> list[dict[str, Any]]:
    """Messages that count for about 400 bytes of memory each."""
    return [{"key": f"{nth:0250}", "delayMs": 86_400_000} for nth in range(count)]


def names(page: int, count: int = 500) -> list[str]:
    return [f"{nth:0200}" for nth in range(page * count, (page + 1) * count)]


def used(call: Call, tenant: str) -> int | None:
    (quota,) = (it for it in call("auth.v1.AuthService/ListQuotas")["quotas"] if it["tenant"] == tenant)
    return int(quota["usedMemoryBytes"]) if "usedMemoryBytes" in quota else None


def tenant_with_quota(cluster: Deployment, tenant: str, size: str) -> tuple[User, Wire]:
    user = cluster.user(f"{tenant}.web", f"* use {tenant}.*")
    cluster.ctl("quota", "set", tenant, "--memory", size)
    until("the quota is measured", lambda: used(gateway(cluster, user=cluster.admin), tenant) is not None)
    wire = Wire(cluster.redis_addresses[0], cluster.tls)
    assert wire("AUTH", user.token) == "+OK"
    return user, wire


def test_a_tenant_stops_at_its_quota_and_can_drain(secure: Deployment) -> None:
    (user, wire), (_, other) = tenant_with_quota(secure, "shop", "2Mi"), tenant_with_quota(secure, "bank", "2Mi")
    call, pages = gateway(secure, user=user), itertools.count()
    call("queue.v1.QueueService/DeclareQueue", name="shop.mails", settings={})
    assert "stored" in publish(call, "shop.mails", {"id": "first"})["results"][0]
    until("the quota is used up", lambda: isinstance(wire("LPUSH", "jobs", *names(next(pages))), str))
    # Well below what is used, so that nothing that is drained here makes room.
    secure.ctl("quota", "set", "shop", "--memory", "1Mi")
    until("the lower quota counts", lambda: "of 1 MiB" in wire("SET", "k", "v"))

    assert wire("SET", "k", "v").startswith("-OOM command not allowed: tenant shop has used up its memory quota")
    assert other("SET", "k", "v") == "+OK"
    call("queue.v1.QueueService/DeclareQueue", name="shop.new", settings={})
    for queue in ("shop.mails", "shop.new"):
        refusal = publish(call, queue)
        assert (refusal["reason"], refusal["metadata"]) == ("QUEUE_FULL", {"tenant": "shop", "limit": str(MIB)})
    assert "duplicate" in publish(call, "shop.mails", {"id": "first"})["results"][0]
    raised = call("auth.v1.AuthService/PutQuota", tenant="shop", memoryBytes=100 * MIB)
    assert raised["reason"] == "PERMISSION_DENIED"

    with lockstep.connect(secure.endpoint, authority=secure.ca, token=user.token) as client:
        client.cache("shop.flags").declare()
        with pytest.raises(lockstep.RefusedError, match=r"memory quota.*\(NAMESPACE_FULL\)"):
            client.cache("shop.flags").put("k", "v")
        with client.queue("shop.mails").producer() as producer, pytest.raises(lockstep.RefusedError, match="quota"):
            producer.publish("hello")
        with client.lock("shop.worker"):
            assert wire("EVAL", TAKE_JOB, 2, "jobs", "reserved") == names(0)[0].encode()
            assert wire("RPOP", "jobs") == names(0)[1].encode()
    assert wire("DEL", "jobs") == 1
    until("there is room again", lambda: wire("SET", "k", "v") == "+OK")
    assert "stored" in publish(call, "shop.new")["results"][0]


def test_an_evicting_database_evicts_at_the_quota(secure: Deployment) -> None:
    secure.ctl("cache", "ns", "create", "lru.redis-0", "--one-shard", "--max-bytes", "1000000000", "--eviction", "lru")
    _, wire = tenant_with_quota(secure, "lru", "8Mi")
    admin, pages = gateway(secure, user=secure.admin), itertools.count()

    def fits_after_writing() -> bool:
        page = next(pages)
        assert wire.pipeline([("SET", name, 1) for name in names(page)]) == ["+OK"] * 500
        # Twice the quota has been written by then.
        return page >= 60 and (used(admin, "lru") or 0) < 8 * MIB

    until("the database stays within the quota", fits_after_writing, 120)
    assert wire("EXISTS", names(0)[0]) == 0


def test_locks_stop_when_they_fill_the_quota_alone(secure: Deployment) -> None:
    user, _ = tenant_with_quota(secure, "locks", "1Mi")
    call, pages = gateway(secure, user=user), itertools.count()
    opened = call("session.v1.SessionService/OpenSession", ttlMs=600_000)
    session = {"sessionId": opened["sessionId"], "sessionSecret": opened["sessionSecret"]}

    def acquire() -> Any:
        locks = [{"name": f"locks.{name}", "mode": "LOCK_MODE_EXCLUSIVE"} for name in names(next(pages), 64)]
        return call("lock.v1.LockService/Acquire", **session, operation={"locks": locks})

    refusal = until("a lock is refused", lambda: (answer := acquire()).get("reason") and answer)
    assert (refusal["reason"], refusal["metadata"]["limit"]) == ("LIMIT_EXCEEDED", "memory_quota")
    call("session.v1.SessionService/CloseSession", **session, atOnce=True)
    until("a session opens again", lambda: "sessionId" in call("session.v1.SessionService/OpenSession", ttlMs=1_000))


def test_a_quota_counts_the_shards_of_all_nodes(tmp_path: Path) -> None:
    with running(tmp_path, 3, SHARDS="6", REPLICATION_FACTOR="1") as cluster:
        calls = [gateway(cluster, at) for at in range(3)]
        cluster.ctl("quota", "set", "shop", "--memory", "1Gi")
        cluster.ctl("queue", "create", "shop.later", "--partitions", "6")
        cluster.ctl("cache", "ns", "create", "shop.flags")
        assert all("stored" in result for result in publish(calls[0], "shop.later", *delayed(3_000))["results"])
        # Less than they count for in all, and more than one node holds.
        least = 3_000 * 300

        def is_refused(call: Call) -> bool:
            puts = (call("cache.v1.CacheService/Put", namespace="shop.flags", key=key) for key in ("YQ==", "Yg=="))
            messages = (publish(call, "shop.later", message) for message in delayed(6))
            reasons = {it.get("reason") for it in puts}, {it.get("reason") for it in messages}
            return reasons == ({"NAMESPACE_FULL"}, {"QUEUE_FULL"})

        def agreed() -> int | None:
            first, *others = (used(call, "shop") for call in calls)
            return first if first and first > least and others == [first, first] else None

        # No single node holds as much.
        cluster.ctl("quota", "set", "shop", "--memory", str(until("all nodes count the same", agreed) * 9 // 10))
        until("all nodes refuse", lambda: all(map(is_refused, calls)))
        cluster.ctl("quota", "rm", "shop")
        until("all nodes take messages", lambda: all("results" in publish(call, "shop.later") for call in calls))


def test_a_backup_keeps_quotas(tmp_path: Path) -> None:
    backup = str(tmp_path / "backup")
    with running(tmp_path / "old", 1, SHARDS="1") as old:
        call = gateway(old)
        for tenant, size in (("", MIB), ("shop.", MIB), ("a b", MIB), ("shop", MIB - 1)):
            assert call("auth.v1.AuthService/PutQuota", tenant=tenant, memoryBytes=size)["reason"] == "INVALID_ARGUMENT"
        call("auth.v1.AuthService/PutQuota", tenant="shop", memoryBytes=5 * MIB, manager="SyncCluster")
        assert call("auth.v1.AuthService/DeleteQuota", tenant="shop")["reason"] == "MANAGED"
        old.ctl("backup", "save", backup)
        assert json.loads(old.ctl("backup", "verify", backup, "-o", "json"))["format"] == 5
    with running(tmp_path / "new", 1, SHARDS="1") as new, lockstep.connect(new.endpoints) as client:
        admin = client.admin()
        admin.put_quota("bank", memory_bytes=MIB)
        new.ctl("backup", "restore", backup)
        quotas = [(it.tenant, it.memory_bytes, it.manager) for it in admin.quotas()]
        assert quotas == [("bank", MIB, ""), ("shop", 5 * MIB, "")]
        admin.delete_quota("bank")
        assert [it["tenant"] for it in json.loads(new.ctl("quota", "ls", "-o", "json"))["quotas"]] == ["shop"]


def test_a_tenant_of_small_queues_is_refused_before_others(tmp_path: Path) -> None:
    with running(tmp_path, 1, SHARDS="1", MEMORY_MIB="128") as node:
        call, numbers = gateway(node), itertools.count()

        def add_queue() -> str:
            queue = f"shop.{next(numbers)}"
            call("queue.v1.QueueService/DeclareQueue", name=queue, settings={"partitions": 1})
            answer = publish(call, queue, *delayed(500))
            return answer["message"] if answer.get("reason") == "MEMORY_LOW" else ""

        node.ctl("queue", "create", "bank.mails")
        refusal = until("a queue is refused", add_queue, 120)
        assert "This request adds to tenant shop (" in refusal
        assert "The largest users are tenant shop (" in refusal
        until("another tenant publishes", lambda: "results" in publish(call, "bank.mails"))
