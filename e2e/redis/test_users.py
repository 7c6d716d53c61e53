"""Tenants' own databases, channels and scripts, and tokens from a secret store."""

import base64
import contextlib
import hashlib
import http.client
import itertools
import json
import re
import resource
import string
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster import program, until
from deployment import Deployment

from wire import Wire

# By the prefix of the databases that each gets.
USERS = {
    "shop.": ["shop.web", "cache use shop.*"],
    "bank.": ["system:serviceaccount:bank:web", "cache use bank.redis-*"],
    "": ["shop.old", "cache use shop.*", "cache use redis-*"],
}


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    cluster = Deployment(tmp_path_factory.mktemp("users"), {"SHARDS": "1"})
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def tokens(secure: Deployment) -> dict[str, str]:
    return {prefix: secure.user(*user).token for prefix, user in USERS.items()}


def connect(cluster: Deployment, token: str, node: int = 0) -> Wire:
    wire = Wire(cluster.redis_addresses[node], cluster.tls)
    until("the node knows the token", lambda: wire("AUTH", token) == "+OK")
    return wire


def test_each_tenant_has_its_own_databases(secure: Deployment, tokens: dict[str, str]) -> None:
    wires = {prefix: connect(secure, token) for prefix, token in tokens.items()}
    for prefix, wire in wires.items():
        assert wire.pipeline([["MULTI"], ["SELECT", 1], ["SET", "k", f"of {prefix}"], ["EXEC"]])[-1] == ["+OK"] * 2
        assert secure.ctl("cache", "get", f"{prefix}redis-1", "k").strip() == f"of {prefix}".strip()
    shop = wires["shop."]
    assert shop("SET", "large", bytes(2 << 20)) == "+OK"
    assert b"db1:keys=2," in shop("INFO", "keyspace")
    assert shop("FLUSHALL") == "+OK"
    assert [wire("GET", "k") for wire in wires.values()] == ["$-1", b"of bank.", b"of "]
    assert shop.pipeline([["AUTH", tokens["bank."]], ["GET", "k"]]) == ["+OK", b"of bank."]


def test_each_tenant_has_its_own_channels(secure: Deployment, tokens: dict[str, str]) -> None:
    subscribers = {prefix: connect(secure, token, 1) for prefix, token in tokens.items()}
    publishers = {prefix: connect(secure, token) for prefix, token in tokens.items()}
    for prefix, wire in subscribers.items():
        assert [wire("PSUBSCRIBE", "news*")[2], wire("SUBSCRIBE", f"{prefix}own")[2]] == [1, 2]
    for prefix, wire in publishers.items():
        # A script asks the leader's node.
        for ask in [["PUBSUB", "CHANNELS"], ["EVAL", "return redis.call('PUBSUB', 'CHANNELS')", 0]]:
            assert until("it is known", lambda wire=wire, ask=ask: wire(*ask)) == [f"{prefix}own".encode()]
        assert wire("PUBLISH", "news", prefix) == 1
    for prefix, wire in publishers.items():
        assert wire("EVAL", "return redis.call('PUBLISH', 'news', ARGV[1])", 0, prefix) == 1
    for prefix, wire in subscribers.items():
        assert [wire.read(), wire.read()] == [[b"pmessage", b"news*", b"news", prefix.encode()]] * 2


def test_a_user_without_database_0_has_the_channels_of_its_own_database(secure: Deployment) -> None:
    rights = {"three": "use redis-3", "four": "use redis-4", "zero": "use redis-0", "reader": "read redis-3"}
    tokens = {name: secure.user(name, f"cache {right}").token for name, right in rights.items()}
    subscribers = {name: connect(secure, token, 1) for name, token in tokens.items()}
    publishers = {name: connect(secure, token) for name, token in tokens.items()}
    for name, wire in subscribers.items():
        assert [wire("SUBSCRIBE", "bulletin")[2], wire("SUBSCRIBE", f"of {name}")[2]] == [1, 2]
    assert publishers.pop("reader")("PUBLISH", "bulletin", "reader").startswith("-NOPERM")
    for name, wire in publishers.items():
        wire("PUBLISH", "bulletin", name)
    assert publishers["four"]("PUBSUB", "CHANNELS", "of *") == [b"of four"]
    assert publishers["three"]("GET", "k").startswith("-NOPERM")
    assert publishers["three"]("SELECT", 3) == "+OK"
    for name, wire in publishers.items():
        wire.pipeline([["MULTI"], ["PUBLISH", "bulletin", f"{name} again"], ["EXEC"]])
    for name, wire in subscribers.items():
        own = name.replace("reader", "three")
        assert [wire.read()[2].decode() for _ in range(2)] == [own, f"{own} again"]
    for command in (["SUBSCRIBE", "bulletin"], ["PUBLISH", "bulletin", 1]):
        assert publishers["three"].pipeline([["SELECT", 4], command])[1].startswith("-NOPERM")


def test_each_tenant_has_its_own_scripts(secure: Deployment, tokens: dict[str, str]) -> None:
    shop, *others = (connect(secure, token) for token in tokens.values())
    sha = shop("SCRIPT", "LOAD", "return 'secret'")
    for other in others:
        assert other("EVALSHA", sha, 0).startswith("-NOSCRIPT")
        assert other("SCRIPT", "FLUSH") == "+OK"
    assert shop("EVALSHA", sha, 0) == b"secret"
    elsewhere = connect(secure, tokens["shop."], 2)
    until("another node has it", lambda: elsewhere("EVALSHA", sha, 0) == b"secret")
    assert shop("SCRIPT", "FLUSH") == "+OK"
    until("it is gone there", lambda: elsewhere("SCRIPT", "EXISTS", sha) == [0])


def test_a_user_sees_its_own_connections_on_all_nodes(secure: Deployment, tokens: dict[str, str]) -> None:
    wires = {(prefix, node): connect(secure, tokens[prefix], node) for prefix in tokens for node in range(3)}
    for (prefix, node), wire in wires.items():
        assert wire("CLIENT", "SETNAME", f"{prefix}{node}") == "+OK"
    for (prefix, _), wire in wires.items():
        own = {f"{prefix}{node}" for node in range(3)}

        def names(wire: Wire = wire) -> set[str]:
            return set(re.findall(r" name=(\S+)", wire("CLIENT", "LIST").decode()))

        until("exactly the user's connections are listed", lambda own=own, names=names: names() == own)
    assert wires["shop.", 0]("CLIENT", "LIST", "ID", wires["bank.", 1]("CLIENT", "ID")) == b""


def test_a_connection_from_before_a_tenants_right_is_closed(secure: Deployment) -> None:
    token = secure.user("late.web", "lock use late.*").token
    early = connect(secure, token)
    assert early("SET", "k", 1).startswith("-NOPERM")
    secure.ctl("user", "add", "late.web", "--allow=cache use late.redis-0")
    until("it has the right", lambda: connect(secure, token)("SET", "k", 1) == "+OK")
    assert early("GET", "k").startswith("-NOPERM")
    assert early.read() is None
    assert "cache read late.redis-1" in connect(secure, token).pipeline([["SELECT", 1], ["GET", "k"]])[1]


def post(cluster: Deployment, address: str, path: str, headers: dict[str, str], **fields: str) -> bool:
    with contextlib.closing(http.client.HTTPSConnection(address, timeout=60, context=cluster.tls)) as https:
        https.request("POST", path, json.dumps(fields), {"Content-Type": "application/json", **headers})
        return https.getresponse().status == http.client.OK


def call_auth(cluster: Deployment, token: str, method: str, **fields: str) -> bool:
    path = f"/lockstep.auth.v1.AuthService/{method}"
    return post(cluster, cluster.http_addresses[0], path, {"Authorization": f"Bearer {token}"}, **fields)


def test_an_old_token_and_a_given_one_work_on_every_port(secure: Deployment, tmp_path: Path) -> None:
    def add(user: str, token: str) -> bool:
        digest = base64.b64encode(hashlib.sha256(token.encode()).digest()).decode()
        return call_auth(secure, secure.admin.token, "AddToken", user=user, sha256=digest)

    def accepted(token: str) -> list[bool]:
        (tmp_path / "token").write_text(token)
        options = [f"--endpoints={secure.endpoints[0]}", f"--ca={secure.ca}", f"--token-file={tmp_path / 'token'}"]
        grpc = subprocess.run(
            [program("lockstepctl"), "--only-endpoints", *options, "whoami"], capture_output=True, check=False
        )
        sqs = {"X-Amz-Target": "AmazonSQS.ListQueues", "X-Amz-Security-Token": token}
        return [
            b"rotating" in grpc.stdout,
            call_auth(secure, token, "WhoAmI"),
            Wire(secure.redis_addresses[0], secure.tls)("AUTH", "rotating", token) == "+OK",
            post(secure, secure.sqs_addresses[0], "/", sqs),
        ]

    old, given = secure.user("rotating", "queue read *").token, f"admin.{string.punctuation}"
    before = connect(secure, old)
    assert add("rotating", "dummy")
    assert add("rotating", given)
    assert not add(secure.user("second", "queue read *").name, given)
    after = connect(secure, given)
    assert [accepted(token) for token in (old, given, "dummy")] == [[True] * 4, [True] * 4, [False] * 4]
    assert before("PING") == "+PONG"
    secure.ctl("token", "revoke", "rotating", hashlib.sha256(old.encode()).hexdigest()[:16])
    until("the old token is refused", lambda: not any(accepted(old)))
    assert before("PING").startswith("-")
    assert after("PING") == "+PONG"


def test_a_crowd_on_a_full_node_does_not_keep_other_users_out(tmp_path: Path) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    full = Deployment(tmp_path, {"SHARDS": "1", "MEMORY_MIB": "256"}, nodes=1)

    def log_in(token: str) -> Wire | None:
        with contextlib.suppress(OSError):
            wire = Wire(full.redis_addresses[0], full.tls)
            if (reply := wire("AUTH", token)) == "+OK":
                return wire
            assert [reply, wire.read()] == ["-ERR max number of clients reached", None]
        return None

    try:
        crowd, other = (full.user(*USERS[prefix]).token for prefix in ("shop.", "bank."))
        filler = connect(full, crowd)
        while isinstance(reply := filler("RPUSH", "list", *[bytes(500)] * 1_000), int):
            pass
        assert reply.startswith("-OOM")
        with ThreadPoolExecutor(32) as pool:
            wires = [wire for wire in pool.map(log_in, [crowd] * 1_500) if wire]
        assert 400 < len(wires) < 1_500
        few = list(itertools.islice(iter(lambda: log_in(other), None), 100))
        assert len(few) == 16
        assert log_in(crowd) is None
        assert wires[-1].pipeline([["RESET"], ["AUTH", crowd], ["PING"]]) == ["+RESET", "+OK", "+PONG"]
    finally:
        full.stop()
