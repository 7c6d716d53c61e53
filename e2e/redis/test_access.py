"""TLS, tokens, certificates, rights, limits and the audit log."""

import json
import os
import ssl
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
from cluster import Cluster, program, until

from wire import Wire

RIGHTS = "ops * admin *\nshop cache use redis-0\nviewer cache read redis-*\nhasty cache use redis-0\ngone cache use *\n"
RIGHTS += "popper cache use redis-1\nlistener cache read redis-0\nstandby cache read redis-0\n"
RATE = 100


@dataclass
class Secure:
    address: str
    pki: Path
    tokens: dict[str, str]

    def connect(self, user: str | None = None) -> Wire:
        context = ssl.create_default_context(cafile=self.pki / "ca.crt")
        if user == "ops":
            context.load_cert_chain(self.pki / "ops/tls.crt", self.pki / "ops/tls.key")
        wire = Wire(self.address, context)
        if user in self.tokens:
            assert wire("AUTH", self.tokens[user]) == "+OK"
        return wire

    def audited(self) -> list[dict[str, object]]:
        return [json.loads(line) for line in (self.pki / "audit").read_text().splitlines()]


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secure]:
    def ctl(*arguments: str | os.PathLike[str]) -> str:
        return subprocess.check_output([program("lockstepctl"), *arguments], text=True).strip()

    pki, auth = tmp_path_factory.mktemp("pki"), tmp_path_factory.mktemp("auth")
    ctl("certs", "init", pki)
    ctl("certs", "issue", pki, "--node", "node-1", "--address", "127.0.0.1")
    ctl("certs", "issue", pki, "--client", "ops")
    (auth / "rights").write_text(RIGHTS)
    (pki / "auth").symlink_to(auth)
    tokens = {
        user: ctl("token", "new", user, "--add-to", auth / "tokens")
        for user in ["shop", "viewer", "hasty", "gone", "popper", "listener", "standby"]
    }
    settings = {"TLS_DIR": str(pki / "node-1"), "AUTH_DIR": str(auth), "AUDIT_FILE": str(pki / "audit")}
    settings |= {"LIMIT_REQUESTS_PER_SECOND": str(RATE), "SHARDS": "1", "AUDIT_PREFIXES": "redis-1"}
    cluster = Cluster(tmp_path_factory.mktemp("secure"), 1, settings, front_ends=True)
    try:
        secure = Secure(cluster.redis_addresses[0], pki, tokens)
        assert secure.connect("ops").pipeline([["SET", "k", 1], ["SELECT", 1], ["SET", "k", 1]]) == ["+OK"] * 3
        yield secure
    finally:
        cluster.stop()


def test_a_stranger_gets_nothing(secure: Secure) -> None:
    assert "rediss://" in Wire(secure.address)("GET", "k")
    wire = secure.connect()
    for command in [["GET", "k"], ["PING"], ["HELLO", 3], ["FLUSHALL"], ["EVAL", "return 1", 0], ["INFO"]]:
        assert wire(*command).startswith("-NOAUTH"), command
    assert wire("AUTH", "shop.wrong").startswith("-WRONGPASS")
    assert wire("AUTH", "ops", secure.tokens["shop"]).startswith("-WRONGPASS")
    assert wire("HELLO", 3, "AUTH", "default", secure.tokens["shop"])[b"proto"] == 3
    assert wire.pipeline([["GET", "k"], ["RESET"], ["GET", "k"]]) == [
        b"1",
        "+RESET",
        "-NOAUTH Authentication required.",
    ]
    assert "before AUTH" in wire("SET", "k", "v" * 20_000)


def test_rights_are_on_databases_and_are_audited(secure: Secure) -> None:
    viewer, shop = secure.connect("viewer"), secure.connect("shop")
    assert viewer.pipeline([["GET", "k"], ["EVAL_RO", "return redis.call('GET', 'k')", 0]]) == [b"1", b"1"]
    for command in [["SET", "k", 2], ["EVAL", "return 1", 0], ["FLUSHDB"], ["SCRIPT", "FLUSH"], ["GETEX", "k"]]:
        assert viewer(*command).startswith("-NOPERM"), command
    assert viewer("XREAD", "BLOCK", 1, "STREAMS", "events", "$") == "*-1"
    assert "read-only" in viewer("EVAL_RO", "return redis.call('DEL', 'k')", 0)
    assert viewer.pipeline([["MULTI"], ["DEL", "k"], ["EXEC"]])[-1].startswith("-EXECABORT")
    assert viewer.pipeline([["SELECT", 2], ["GET", "k"]]) == ["+OK", "$-1"]
    assert "redis-2 does not exist" in viewer("EVAL_RO", "return redis.call('GET', 'k')", 0)
    assert shop("FLUSHALL").startswith("-NOPERM")
    assert shop.pipeline([["GET", "k"], ["SELECT", 1]]) == [b"1", "+OK"]
    for command in [["GET", "k"], ["KEYS", "*"], ["SCAN", 0], ["DBSIZE"], ["WATCH", "k"]]:
        assert shop(*command).startswith("-NOPERM"), command
    assert secure.connect("ops").pipeline([["SELECT", 1], ["FLUSHDB"]]) == ["+OK", "+OK"]
    wanted = {("viewer", "set", "denied"), ("ops", "flushdb", "administered")}
    until("both are audited", lambda: wanted <= {(it["who"], it["method"], it["event"]) for it in secure.audited()})


def test_the_rate_limit_counts_commands(secure: Secure) -> None:
    wire = secure.connect("hasty")
    replies = wire.pipeline([["INCR", "n"]] * (20 * RATE))
    counts = [reply for reply in replies if isinstance(reply, int)]
    assert counts == list(range(1, len(counts) + 1))
    assert {reply.split()[0] for reply in replies if isinstance(reply, str)} == {"-TRYAGAIN"}
    assert replies[: len(counts)] == counts, "the pipeline has a hole"
    assert wire.read() is None
    assert secure.connect("ops")("GET", "n") == b"%d" % len(counts)


def test_a_blocked_pop_ends_with_its_right(secure: Secure) -> None:
    wire, file = secure.connect("popper"), secure.pki / "auth/rights"
    assert wire("SELECT", 1) == "+OK"
    with ThreadPoolExecutor() as pool:
        popping = pool.submit(wire, "BLPOP", "nothing", 30)
        until("it waits", lambda: any(it["who"] == "popper" and it["method"] == "blpop" for it in secure.audited()))
        file.write_text(RIGHTS.replace("popper cache use", "popper cache read"))
        assert popping.result().startswith("-NOPERM")


def test_an_idle_subscriber_is_closed_with_its_right_unless_it_has_logged_in_anew(secure: Secure) -> None:
    idle, renewed, file = secure.connect("listener"), secure.connect("listener"), secure.pki / "auth/rights"
    assert renewed("HELLO", 3)[b"proto"] == 3
    assert idle("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    assert renewed("SUBSCRIBE", "news") == ("push", b"subscribe", b"news", 1)
    assert renewed("AUTH", secure.tokens["standby"]) == "+OK"
    # A file that is being written would be read as empty.
    file.with_suffix(".new").write_text(file.read_text().replace("listener cache read redis-0\n", ""))
    file.with_suffix(".new").replace(file)
    assert idle.read() is None
    secure.connect("ops")("PUBLISH", "news", "still here")
    assert renewed.read() == ("push", b"message", b"news", b"still here")


def test_a_revoked_token_stops_working_on_an_open_connection(secure: Secure) -> None:
    wire, file = secure.connect("gone"), secure.pki / "auth/tokens"
    assert wire("GET", "k") == b"1"
    file.write_text("".join(line for line in file.read_text().splitlines(keepends=True) if "gone" not in line))
    until("the token is refused", lambda: str(wire("GET", "k")).startswith("-NOAUTH"))
