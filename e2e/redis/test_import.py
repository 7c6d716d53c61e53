"""`lockstepctl cache import` from a real Redis, with the cases that users of RIOT and RedisShake ran into."""

import json
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from cluster import Cluster, program

from dataset import TTL, contents, fill, fill_streams
from import_source import interfering, redis_server
from wire import Wire

# Three pages.
LARGE = 8_000
PASSWORD = "hunter2/@:%#?"


@dataclass
class Setup:
    cluster: Cluster
    address: str
    tls_address: str
    source: Wire
    target: Wire

    def start(self, *arguments: str, **variables: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [program("lockstepctl"), "-o", "json", "cache", "import", *arguments],
            env=os.environ | variables | {"LOCKSTEP_ENDPOINTS": self.cluster.endpoints[0]},
            cwd=self.cluster.directory,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *options: str, url: str = "", code: int = 0, says: str = "", **variables: str) -> Any:
        with self.start(url or f"redis://{self.address}/0", *options, **variables) as process:
            printed, errors = process.communicate()
        assert process.returncode == code, printed + errors
        assert says in errors
        assert "hunter2" not in printed + errors
        return printed and json.loads(printed)

    def assert_same(self) -> None:
        assert contents(self.target) == contents(self.source)


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Setup]:
    """A node of its own, because an import looks at all databases."""
    directory = tmp_path_factory.mktemp("import")
    with redis_server(directory) as (address, tls_address):
        cluster = Cluster(directory, 1, {"SHARDS": "1"}, front_ends=True)
        yield Setup(cluster, address, tls_address, Wire(address), Wire(cluster.redis_addresses[0]))
        cluster.stop()


@pytest.fixture
def it(servers: Setup) -> Setup:
    for wire in (servers.source, servers.target):
        assert wire.pipeline([("FLUSHALL",), ("SELECT", 0)]) == ["+OK"] * 2
    return servers


def counts(report: Any, name: str) -> dict[int, int]:
    return {row["database"]: row[name] for row in report["databases"]}


def test_every_kind_arrives_exactly_and_a_repeat_replaces_it(it: Setup) -> None:
    fill(it.source, LARGE)
    it.source("MSET", *range(2_000), "k" * 2_000, "long")
    assert counts(it.run(says="0 of 1011 keys"), "copied") == {0: 1_011}
    it.assert_same()
    changes = "SREM set 7|SREM large:set 7|LPOP large:list|PERSIST hash|EXPIRE large:hash 7200|SET zset x|DEL list"
    it.source.pipeline([*(change.split() for change in changes.split("|")), ("DEL", "k" * 2_000)])
    assert counts(it.run("--prefix", "lis", says="--prune"), "extra") == {0: 1}
    assert it.target("LLEN", "list") == 4
    assert counts(it.run("--prune"), "pruned") == {0: 2}
    it.assert_same()


def test_databases_keep_their_numbers_or_go_where_they_are_told(it: Setup) -> None:
    for number in (0, 9, 70):
        it.source.pipeline([("SELECT", number), ("MSET", "a*", number, "ab", number)])
    report = it.run(url=f"redis://{it.address}", code=65)
    assert (counts(report, "copied"), counts(report, "not_copied")[70]) == ({0: 2, 9: 2, 70: 0}, 2)
    it.run("--into", "redis-9", "--prefix", "a*", url=f"redis://{it.address}/70")
    assert it.target.pipeline([("GET", "a*"), ("SELECT", 9), ("MGET", "a*", "ab")]) == [b"0", "+OK", [b"70", b"9"]]
    it.source("FLUSHALL")
    assert counts(it.run("--prune", url=f"redis://{it.address}"), "pruned") == {0: 2, 9: 2}


def test_keys_that_do_not_fit_are_listed_and_the_others_copied(it: Setup) -> None:
    it.cluster.ctl("cache", "ns", "create", "redis-2", "--one-shard", "--max-value-bytes=100", "--default-ttl=1h")
    it.source("XADD", "stream", "*", "a", "x" * 101)
    it.source("SETRANGE", "huge", 16 << 20, "x")
    it.source("MSET", "", "no name", "wide", "x" * 101, "good", 1)
    it.source("SET", "late", 1, "EX", 10**13)
    it.source("PFADD", "visitors", "ada")
    it.source("PFCOUNT", "visitors")
    expected = {"stream", "huge", "", "wide", "late"}
    report = it.run("--into", "redis-2", code=65)
    assert {row["key"] for row in report["not_copied"]} == expected
    it.source("DEL", *expected)
    it.target("SELECT", 2)
    it.assert_same()
    count, add = ("PFCOUNT", "visitors"), ("PFADD", "visitors", "ada", "bob")
    assert it.target.pipeline([count, add, count]) == [1, 1, 2]


def test_fields_keep_their_ttls(it: Setup, real: Wire) -> None:
    it = replace(it, source=real, address="{}:{}".format(*real.socket.getpeername()))
    fill(it.source, LARGE)
    wanted = {"hash": [""], "large:hash": [f"field-{at}" for at in range(1, LARGE)]}
    for key, fields in wanted.items():
        assert it.source("HEXPIRE", key, TTL // 2, "FIELDS", len(fields), *fields) == [1] * len(fields)
    it.run()
    it.assert_same()
    for key, fields in wanted.items():
        ttls = it.target("HTTL", key, "FIELDS", len(fields), *fields)
        assert TTL // 2 - 300 < min(ttls) <= max(ttls) <= TTL // 2
    assert it.target("HTTL", "large:hash", "FIELDS", 1, "field-0") == [-1]


def test_a_user_who_may_only_read_logs_in_over_tls_and_no_password_is_shown(it: Setup, tmp_path: Path) -> None:
    it.source("ACL", "SETUSER", "reader", "on", f">{PASSWORD}", "~open:*", "+@read", "-memory")
    it.source("RPUSH", "open:list", *[b"x" * 400_000] * 4)
    (file := tmp_path / "password").write_text(PASSWORD + "\r\n")
    tls = ["--redis-ca=tls.crt", "--redis-cert=tls.crt", "--redis-key=tls.key"]
    secure, plain = f"rediss://reader@{it.tls_address}/0", f"redis://reader:{quote(PASSWORD, safe='')}@{it.address}"
    it.run(*tls, f"--redis-password-file={file}", url=secure)
    it.assert_same()
    it.source("DEL", "open:list")
    it.run(*tls, url=secure, LOCKSTEP_REDIS_PASSWORD=PASSWORD)
    it.run(*tls[1:], url=secure, code=69, says="--redis-ca")
    it.run(tls[0], url=secure, code=69, says="--redis-cert")
    it.run(url=plain, code=1, says="allow SELECT")
    it.run(url=plain.replace("hunter2", "hunter22"), code=1, says="WRONGPASS")
    for url in (f"{plain}/x", "redis://reader:hunter2", "hunter2@localhost", "redis://localhost?password=hunter2"):
        it.run(url=url, code=64)
    for wire in (it.source, it.target):
        wire("SET", "private", 1)
    assert "NOPERM" in it.run("--prune", url=f"{plain}/0", code=65)["not_copied"][0]["reason"]
    it.assert_same()


@pytest.mark.parametrize(
    "change", ["LMOVE jobs jobs LEFT RIGHT", "SET jobs text", "PEXPIREAT jobs 1", "EXPIRE jobs 7200"]
)
def test_a_key_that_changes_between_two_pages_arrives_as_it_is_afterwards(it: Setup, change: str) -> None:
    it.source.pipeline([("RPUSH", "jobs", *range(LARGE)), ("EXPIRE", "jobs", TTL)])
    with interfering(it.address, b"LRANGE", 2, lambda: it.source(*change.split())) as url:
        it.run(url=url)
    it.assert_same()


def test_streams_arrive_with_their_groups_and_a_repeat_replaces_them(it: Setup) -> None:
    fill_streams(it.source, LARGE)
    assert counts(it.run(), "copied") == {0: 3}
    it.assert_same()
    it.source.pipeline([("XGROUP", "DESTROY", "stream:large", "workers"), ("XTRIM", "stream", "MAXLEN", 0)])
    it.run()
    it.assert_same()


@pytest.mark.parametrize("change", ["XTRIM events MAXLEN 10", "XDEL events 7000-0", "XADD events * late 1"])
def test_a_stream_that_changes_between_two_pages_arrives_as_it_was_at_one_moment(it: Setup, change: str) -> None:
    it.source.pipeline([("XADD", "events", number, "n", number) for number in range(1, LARGE + 1)])
    before = contents(it.source)
    with interfering(it.address, b"XRANGE", 1, lambda: it.source(*change.split())) as url:
        it.run(url=url)
    assert contents(it.target) == (before if "XADD" in change else contents(it.source))


def test_a_broken_connection_is_replaced(it: Setup) -> None:
    def disconnect() -> None:
        raise ConnectionError

    it.source("SADD", "members", *range(LARGE))
    with interfering(it.address, b"SSCAN", 2, disconnect) as url:
        it.run(url=url)
    it.assert_same()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_an_interrupted_import_leaves_the_old_key(it: Setup, number: signal.Signals) -> None:
    it.source("RPUSH", "jobs", *range(LARGE))
    it.target("RPUSH", "jobs", "old")
    barrier = threading.Barrier(2, timeout=100)
    with (
        interfering(it.address, b"LRANGE", 2, lambda: (barrier.wait(), barrier.wait())) as url,
        it.start(url) as process,
    ):
        barrier.wait()
        process.send_signal(number)
        process.communicate()
        barrier.wait()
    assert process.returncode == (128 + number if number == signal.SIGTERM else -number)
    assert it.target("LRANGE", "jobs", 0, -1) == [b"old"]
    expiring = [it.target("TTL", key) > 0 for key in it.target("KEYS", "lockstep-import:*")]
    assert expiring == ([] if number == signal.SIGTERM else [True])
    it.run()
    it.assert_same()
