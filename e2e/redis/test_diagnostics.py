"""What is slow, hot and large: planted by tenants, and found with `lockstepctl` and Redis's commands."""

import hashlib
import http.client
import json
import re
import select
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, program, until
from deployment import Deployment, User

from wire import Wire, encode

SLOW_SCRIPT = "local began = os.clock() while os.clock() - began < 0.4 do end return redis.call('INCR', KEYS[1])"
SLOW_HASH = hashlib.sha1(SLOW_SCRIPT.encode(), usedforsecurity=False).hexdigest()
SECRET = "hunter2"


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """Four nodes, so that each lacks some shards. Every request counts as slow."""
    settings = {"SHARDS": "4", "REPLICATION_FACTOR": "3", "SLOW_REQUEST_MS": "0"}
    cluster = Deployment(tmp_path_factory.mktemp("diagnostics"), settings, 4)
    yield cluster
    cluster.stop()


def connect(cluster: Deployment, user: User, node: int = 0) -> Wire:
    wire = Wire(cluster.redis_addresses[node], cluster.tls)
    assert wire("AUTH", user.token) == "+OK"
    return wire


def command(cluster: Deployment, user: User, *words: str, node: int = 0) -> list[Any]:
    access = [f"--endpoints={cluster.endpoints[node]}", "--only-endpoints", f"--ca={cluster.ca}"]
    return [program("lockstepctl"), *access, f"--token-file={user.token_file}", *words]


def ctl(cluster: Deployment, user: User, *words: str, node: int = 0, lines: str = "") -> str:
    options = {"input": lines, "stdout": subprocess.PIPE, "text": True, "timeout": 120}
    return subprocess.run(command(cluster, user, *words, node=node), check=True, **options).stdout


def of_kind(items: list[Any], kind: str, *fields: str) -> list[Any]:
    return [tuple(item[field] for field in fields) for item in items if item["kind"] == kind]


def test_each_tenant_finds_its_own_causes_from_any_node(secure: Deployment) -> None:
    shop, bank = (secure.user(f"{tenant}.web", f"* use {tenant}.*") for tenant in ("shop", "bank"))
    colleague = secure.user("shop.viewer", "* read shop.*")

    def ask(user: User, what: str, node: int = 0) -> Any:
        return json.loads(ctl(secure, user, "--output=json", what, "--limit=100", node=node))

    for queue, user, messages in [("shop.large", shop, 3_000), ("shop.small", shop, 5), ("bank.mails", bank, 20)]:
        ctl(secure, user, "queue", "declare", queue)
        ctl(secure, user, "queue", "publish", queue, lines=f"{SECRET * 100}\n" * messages)
    ctl(secure, shop, "queue", "consume", "shop.small", "--count=5")
    ctl(secure, shop, "lock", "run", "shop.brief", "--try", "--", "true")
    ctl(secure, shop, "lock", "run", "shop.patient", "--", "true")
    assert connect(secure, bank)("SET", "vault", SECRET) == "+OK"
    wires = [connect(secure, shop, node) for node in range(4)]
    # The largest key sorts last, behind several steps of the search.
    wires[0].pipeline([("SET", f"item:{nth}", SECRET) for nth in range(3_000)] + [("RPUSH", "log", *[SECRET] * 5_000)])
    assert wires[1]("EVAL", SLOW_SCRIPT, 1, "report", SECRET) == 1
    for wire in wires:
        wire.pipeline([("GET", "item:7" if nth % 2 else f"item:{nth}") for nth in range(3_000)])

    for node in range(4):
        top = ask(shop, "top", node)
        assert of_kind(top["hottest"], "key", "name", "key")[0] == ("shop.redis-0", "item:7")
        assert of_kind(top["hottest"], "queue", "name")[0] == ("shop.large",)
        assert of_kind(top["hottest"], "user", "name") == [("shop.web",)]
        assert of_kind(top["largest"], "queue", "name", "count") == [("shop.large", 3_000), ("shop.small", 0)]
        assert of_kind(top["largest"], "key", "key", "count")[0] == ("log", 5_000)
        assert of_kind(top["largest"], "namespace", "name", "count") == [("shop.redis-0", 3_002)]
        assert (top["unanswered_nodes"], top["partial"]) == ([], False)
    slow = ask(shop, "slow", 3)
    script = slow["scripts"][0]
    assert (script["script"], script["key"], script["user"]) == (SLOW_HASH, "report", "shop.web")
    assert script["client_address"] == f"127.0.0.1:{wires[1].socket.getsockname()[1]}"
    assert script["duration_us"] >= 400_000
    requests = json.loads(ctl(secure, shop, "--output=json", "slow", "--limit=1000"))["requests"]
    seen = {(one["operation"], one["name"]) for one in requests}
    assert {("Publish", "shop.large"), ("Settle", "shop.small"), ("Acquire", "shop.brief")} <= seen
    assert ("Acquire", "shop.patient") not in seen, "it was allowed to wait"

    texts = {
        user.name: ctl(secure, user, "slow", "--limit=1000") + ctl(secure, user, "top")
        for user in (shop, bank, colleague, secure.admin)
    }
    words = [SLOW_HASH, "item:7", "shop.large", "shop.web", "127.0.0.1", "vault", "bank.mails", "bank.web", SECRET]
    assert {name: [word for word in words if word in text] for name, text in texts.items()} == {
        "shop.web": words[:5],
        "shop.viewer": words[:3],
        "bank.web": words[4:8],
        "admin": words[:8],
    }

    waiting = command(secure, shop, "lock", "run", "shop.busy", "--", "cat")
    runs = [subprocess.Popen(waiting, stdin=subprocess.PIPE) for _ in range(3)]
    try:
        until("two wait", lambda: of_kind(ask(shop, "top")["largest"], "lock", "name", "count") == [("shop.busy", 2)])
        assert of_kind(ask(bank, "top")["largest"], "lock") == []
    finally:
        for run in runs:
            run.terminate()
            run.communicate()


def test_slowlog_and_commandstats_cover_the_callers_databases_on_all_nodes(secure: Deployment) -> None:
    cafe, zoo = (secure.user(f"{tenant}.web", f"cache use {tenant}.*") for tenant in ("cafe", "zoo"))
    first, second, other = connect(secure, cafe, 0), connect(secure, cafe, 1), connect(secure, zoo)
    reader = connect(secure, secure.user("cafe.viewer", "cache read cafe.*"), 2)
    assert first("CLIENT", "SETNAME", "till") == "+OK"
    assert [other("SET", "lion", 1), first("SET", "tea", SECRET, "EX", 600)] == ["+OK", "+OK"]

    [[number, _, duration, words, address, name]] = second("SLOWLOG", "GET")
    assert (words, name) == ([b"SET", b"tea", b"... (3 more arguments)"], b"till")
    assert address.decode() == f"127.0.0.1:{first.socket.getsockname()[1]}"
    assert duration > 0
    assert [entry[3:] for entry in reader("SLOWLOG", "GET", -1)] == [[words, b"", b""]]
    assert first("GET", "tea") == SECRET.encode()
    [newest] = second("SLOWLOG", "GET", 1)
    assert (newest[0] > number, newest[3], second("SLOWLOG", "LEN")) == (True, [b"GET", b"tea"], 2)
    assert reader("SLOWLOG", "RESET").startswith("-NOPERM")
    assert [second("SLOWLOG", "RESET"), first("SLOWLOG", "LEN"), other("SLOWLOG", "LEN")] == ["+OK", 0, 1]
    assert "tea" in ctl(secure, cafe, "slow"), "operators still see it"
    assert second("SLOWLOG", "GET", -2) == "-ERR count should be greater than or equal to -1"
    assert second("SLOWLOG", "NOTHING").endswith("Try SLOWLOG HELP.")
    assert second("SLOWLOG", "HELP")[0].startswith("+SLOWLOG")
    assert "`lockstepctl top`" in second("HOTKEYS", "GET")

    second.pipeline([("GET", "tea")] * 300)
    second.pipeline([("RPUSH", "cups", 1), ("LRANGE", "cups", 0, -1), ("INCR", "tea"), ("INCR", "sold")])
    assert (first("INCR")[:4], reader("INCR", "sold")[:7]) == ("-ERR", "-NOPERM")
    line = r"cmdstat_(\w+):calls=(\d+),usec=(\d+),usec_per_call=\d+\.\d\d,rejected_calls=(\d+),failed_calls=(\d+)\r\n"
    text = reader("INFO", "commandstats").decode()
    stats = {found[0]: [int(count) for count in found[1:]] for found in re.findall(line, text)}
    counts = {name: (calls, time > 0, *rest) for name, (calls, time, *rest) in stats.items()}
    assert [counts[name] for name in ("get", "set", "incr")] == [(301, True, 0, 0), (1, True, 0, 0), (2, True, 2, 1)]
    assert b"cmdstat_get" not in other("INFO", "all")
    assert b"cmdstat_set" in other("INFO", "all")
    assert b"cmdstat" not in other("INFO")


def post(cluster: Cluster, path: str, message: dict[str, Any]) -> Any:
    with closing(http.client.HTTPConnection(cluster.http_addresses[0], timeout=60)) as connection:
        connection.request("POST", path, json.dumps(message), {"Content-Type": "application/json"})
        return json.load(connection.getresponse())


def test_a_script_is_not_hidden_by_those_that_waited_and_a_silent_node_is_named(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3, {"SHARDS": "1", "SLOW_REQUEST_MS": "200"}, front_ends=True)
    try:
        runner, *others = (Wire(cluster.redis_addresses[nth % 3]) for nth in range(31))
        assert [wire("SET", "fast", 0) for wire in [runner, *others]] == ["+OK"] * 31
        assert runner("BLPOP", "nothing", 1) == "*-1"
        assert not [entry for entry in runner("SLOWLOG", "GET", -1) if entry[3][0] == b"BLPOP" and entry[2] >= 10**6]
        runner.socket.sendall(encode("EVAL", SLOW_SCRIPT, 1, "report"))
        while not select.select([runner.socket], [], [], 0)[0]:
            for wire in others:
                wire.socket.sendall(encode("INCR", "fast"))
            assert all(isinstance(wire.read(), int) for wire in others)
        assert runner.read() == 1
        slow = json.loads(cluster.ctl("--output=json", "slow", "--limit=1000"))
        assert [script["script"] for script in slow["scripts"]] == [SLOW_HASH]
        waited = [one for one in slow["requests"] if (one["operation"], one["script"]) == ("incr", SLOW_HASH)]
        assert len(waited) < sum(one["count"] for one in waited), "they share entries"
        logged = runner("SLOWLOG", "GET", -1)
        assert [b"EVALSHA", SLOW_HASH.encode(), b"report", b"... (1 more arguments)"] in [it[3] for it in logged]
        assert not {it[2] for it in logged} & {one["duration_us"] for one in waited}

        method = "lockstep.diagnostics.v1.DiagnosticsService/ListSlowRequests"
        answers = [post(cluster, f"{prefix}/{method}", {"hide_keys": False}) for prefix in ("", "/api")]
        assert [answer["scripts"][0]["key"] for answer in answers] == ["cmVwb3J0", ""], "the console hides keys"
        assert post(cluster, f"/{method}", {"limit": 1_001})["code"] == "invalid_argument"
        cluster.kill(2)
        top = json.loads(cluster.ctl("--output=json", "top"))
        assert (top["unanswered_nodes"], top["partial"]) == (["node-3"], True)
        assert of_kind(top["largest"], "namespace", "name", "count") == [("redis-0", 2)]
    finally:
        cluster.stop()
