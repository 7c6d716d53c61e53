"""A database or a queue that an application creates for itself stands in no administrator's way."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import program, until
from deployment import Deployment, User

from wire import Wire

SETTINGS = {"SHARDS": "2"}


@pytest.fixture
def deployment(tmp_path: Path) -> Iterator[Deployment]:
    nodes = Deployment(tmp_path, SETTINGS)
    yield nodes
    nodes.stop()


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> str:
    folder = tmp_path_factory.mktemp("source")
    source = Deployment(folder, SETTINGS, nodes=1)
    try:
        assert connect(source, source.admin).pipeline([["SET", "k", "saved"], ["RPUSH", "jobs", "job"]]) == ["+OK", 1]
        source.ctl("queue", "create", "orders", "--partitions", "3")
        source.ctl("backup", "save", str(folder / "all.backup"))
    finally:
        source.stop()
    return str(folder / "all.backup")


def connect(deployment: Deployment, user: User) -> Wire:
    wire = Wire(deployment.redis_address, deployment.tls)
    assert wire("AUTH", user.token) == "+OK"
    return wire


def run(user: User, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [program("lockstepctl"), *arguments]
    return subprocess.run(command, env=user.environment, capture_output=True, text=True, check=False)


def shown(deployment: Deployment, *arguments: str) -> Any:
    return json.loads(deployment.ctl("-o", "json", *arguments))


def test_reading_a_missing_database_creates_nothing(deployment: Deployment) -> None:
    wire = connect(deployment, deployment.user("shop", "cache use redis-0"))
    reads = [["GET", "k"], ["HGETALL", "k"], ["LLEN", "k"], ["MGET", "a", "b"], ["DBSIZE"], ["KEYS", "*"], ["SCAN", 0]]
    assert [wire(*read) for read in reads] == ["$-1", [], 0, ["$-1", "$-1"], 0, [], [b"0", []]]
    assert wire.pipeline([["WATCH", "k"], ["MULTI"], ["TTL", "k"], ["DBSIZE"], ["EXEC"]])[-1] == [-2, 0]
    assert shown(deployment, "cache", "ns", "ls")["namespaces"] == []
    assert wire.pipeline([["WATCH", "k"], ["MULTI"], ["SET", "k", 1], ["EXEC"]])[-1] == ["+OK"]
    assert wire("GET", "k") == b"1"


def test_an_administrator_creates_what_an_application_has_declared(deployment: Deployment) -> None:
    shop = deployment.user("shop", "cache use redis-0", "queue use orders")
    wire = connect(deployment, shop)
    assert wire("SET", "k", "written") == "+OK"
    assert run(shop, "queue", "declare", "orders", "--partitions", "1").returncode == 0
    for _ in range(2):
        deployment.ctl("cache", "ns", "create", "redis-0", "--max-bytes", "9000", "--eviction", "lru")
        deployment.ctl("queue", "create", "orders", "--partitions", "3")
    assert shown(deployment, "cache", "ns", "describe", "redis-0")["settings"]["max_bytes"] == 9000
    assert shown(deployment, "queue", "describe", "orders")["settings"]["partitions"] == 3
    assert wire("GET", "k") == b"written"
    # They are the administrator's now.
    assert "NAMESPACE_EXISTS" in run(deployment.admin, "cache", "ns", "create", "redis-0", "--max-bytes", "1").stderr
    assert "QUEUE_EXISTS" in run(deployment.admin, "queue", "create", "orders", "--partitions", "2").stderr


def test_a_restore_replaces_an_empty_database_under_a_blocked_worker(deployment: Deployment, backup: str) -> None:
    worker, reader = connect(deployment, deployment.admin), connect(deployment, deployment.admin)
    assert worker("BLPOP", "jobs", 0.01) == "*-1"
    assert reader("GET", "k") == "$-1"
    deployment.ctl("backup", "restore", backup)
    assert [reader("GET", "k"), worker("BLPOP", "jobs", 10)] == [b"saved", [b"jobs", b"job"]]


def test_a_restore_keeps_written_keys_until_they_are_deleted(deployment: Deployment, backup: str) -> None:
    wire = connect(deployment, deployment.admin)
    assert wire("SET", "k", "written") == "+OK"
    assert "holds messages or cached keys" in run(deployment.admin, "backup", "restore", backup).stderr
    assert [wire("GET", "k"), wire("SET", "other", 1)] == [b"written", "+OK"]
    deployment.ctl("cache", "ns", "rm", "redis-0")
    deployment.ctl("backup", "restore", backup)
    assert wire("MGET", "k", "other") == [b"saved", "$-1"]


def test_a_setting_leaves_creating_to_administrators(tmp_path: Path) -> None:
    deployment = Deployment(tmp_path, {**SETTINGS, "DECLARE_NEEDS_ADMIN": "true"}, nodes=1)
    try:
        shop = deployment.user("shop", "cache use *", "queue use *")
        wire = connect(deployment, shop)
        assert wire("SET", "k", 1).startswith("-NOPERM")
        for kind in (["cache", "ns"], ["queue"]):
            assert "PERMISSION_DENIED" in run(shop, *kind, "declare", "more").stderr
            deployment.ctl(*kind, "declare", "more")
            assert run(shop, *kind, "declare", "more").returncode == 0
        deployment.ctl("cache", "ns", "create", "redis-0", "--one-shard")
        until("the database is served", lambda: wire("SET", "k", 1) == "+OK")
    finally:
        deployment.stop()
