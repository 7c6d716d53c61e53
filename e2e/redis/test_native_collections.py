"""Collections through the native API: the Python client, the gateway, and lockstepctl on the Rust SDK."""

import json
import math
import subprocess
import urllib.error
import urllib.request
from typing import Any

import lockstep
import pytest
from cluster import Cluster, program, until
from lockstep import Element
from lockstep.events import KeyDeleted, KeyWritten

from dataset import BINARY, TTL, fill, fill_streams
from wire import Wire


@pytest.mark.parametrize(
    ("kind", "command", "element"),
    [
        ("hash", "HSET k f v", Element(b"v", field=b"f")),
        ("set", "SADD k v", Element(b"v")),
        ("zset", "ZADD k -inf v", Element(b"v", score=-math.inf)),
        ("list", "RPUSH k v", Element(b"v")),
    ],
)
def test_the_python_client(cluster: Cluster, wires: list[Wire], kind: str, command: str, element: Element) -> None:
    assert wires[0]("SET", "other", 1) == "+OK"
    with lockstep.connect(cluster.endpoints) as client, client.cache("redis-0").watch("k") as watch:
        cache = client.cache("redis-0").with_near_cache(1 << 20)
        assert (cache.get("k"), cache.elements("k")) == (None, None)
        assert wires[0](*command.split()) == 1
        written = next(event for event in watch if isinstance(event, KeyWritten))
        assert (written.kind, written.length) == (kind, 1)
        assert [(row.kind, row.length, row.value) for row in cache.scan()] == [(kind, 1, b""), ("string", None, b"1")]
        assert cache.inspect("k").value_bytes
        for read, key in ((cache.get, "k"), (cache.elements, "other")):
            with pytest.raises(lockstep.LockstepError, match="the key holds"):
                read(key)
        assert not cache.put("k", "x", if_absent=True)
        assert not cache.delete("k", if_value="")
        assert cache.touch("k", TTL)
        page = cache.elements("k")
        assert page
        assert (page.kind, page.length, page.elements, round(page.ttl / TTL)) == (kind, 1, [element], 1)
        assert cache.delete("k", if_version=page.version)
        assert KeyDeleted(b"k") in watch
        assert wires[1](*command.split()) == 1
        assert cache.put("k", "text")
        assert wires[2]("GET", "k") == b"text"


def test_lockstepctl_shows_kinds_lengths_and_pages(cluster: Cluster, wires: list[Wire]) -> None:
    def ask(*arguments: str) -> Any:
        return json.loads(cluster.ctl("-o", "json", "cache", *arguments))

    fill(wires[0], 150)
    rows = ask("scan", "redis-0", "large:")["keys"]
    assert [(row["kind"], row["length"]) for row in rows] == [(kind, 150) for kind in ("hash", "list", "set", "zset")]
    assert "zset, 6 elements" in cluster.ctl("cache", "scan", "redis-0", "--keys")
    pages = [ask("get", "redis-0", "large:set", f"--offset={offset}")["elements"] for offset in (0, 100, 2**64 - 1)]
    assert sorted(int(it["value"]) for page in pages for it in page) == list(range(150))
    lowest = ask("get", "redis-0", "zset", "--limit=2")["elements"]
    assert lowest == [{"value": f"at {score}", "score": score} for score in ("-inf", "1e-300")]
    assert ask("get", "redis-0", "list")["elements"][2]["value_hex"] == BINARY.hex()
    shown = cluster.ctl("cache", "get", "redis-0", "list", "--offset=2")
    assert " ".join(shown.split()) == r"list, 4 elements INDEX VALUE 2 \xff\x00\r\n\x1b[31m 3 b"
    watch = [
        program("lockstepctl"),
        "--endpoints",
        cluster.endpoints[0],
        "cache",
        "watch",
        "redis-0",
        "set",
        "--count=1",
    ]
    with subprocess.Popen(watch, stdout=subprocess.PIPE, text=True) as process:
        until("the watch sees a change", lambda: wires[0]("EXPIRE", "set", TTL) and process.poll() is not None)
        assert process.communicate()[0] == "written  set  (set, 3 elements)\n"


def test_lockstepctl_shows_streams_and_the_python_client_refuses_them(cluster: Cluster, wires: list[Wire]) -> None:
    def ask(*arguments: str) -> Any:
        return json.loads(cluster.ctl("-o", "json", "cache", *arguments))

    fill_streams(wires[0], 152)
    rows = ask("scan", "redis-0")["keys"]
    assert [(row["kind"], row["length"]) for row in rows] == [("stream", length) for length in (2, 0, 150)]
    page = ask("get", "redis-0", "stream:large", "--offset=149")
    assert (page["length"], page["entries"]) == (150, [{"id": "51-1", "fields": [{"field": "n", "value": "151"}]}])
    assert ask("get", "redis-0", "stream:empty")["entries"] == []
    shown = cluster.ctl("cache", "get", "redis-0", "stream:large", "--limit=2")
    assert " ".join(shown.split()) == "stream, 150 elements ID FIELD VALUE 1-2 n 2 2-0 n 3"
    with lockstep.connect(cluster.endpoints) as client:
        cache = client.cache("redis-0")
        assert [row.kind for row in cache.scan()] == ["unspecified"] * 3
        for read in (cache.get, cache.elements):
            with pytest.raises(lockstep.LockstepError, match="the key holds"):
                read("stream")
        assert cache.delete("stream:empty")
    assert wires[1]("EXISTS", "stream:empty") == 0


def stream_of(*items: dict[str, Any]) -> dict[str, Any]:
    return {"kind": "VALUE_KIND_STREAM", "elements": [], "streamItems": items}


@pytest.mark.parametrize(
    "bad",
    [
        {"kind": 0},
        {"key": ""},
        {"value": "YQ=="},
        {"kind": "VALUE_KIND_STRING"},
        {"elements": [{"score": "NaN"}]},
        {"elements": [{"field": "YQ=="}]},
        {"elements": [{}] * 10_001},
        {"ttlMs": str(2**64 - 1)},
        {"kind": "VALUE_KIND_STREAM"},
        {"streamItems": [{"group": {"lastDeliveredId": "0-0"}}]},
        stream_of({}),
        stream_of({"entry": {"id": "1-1", "fields": ["YQ=="]}}),
        stream_of({"entry": {"id": "soon", "fields": ["YQ==", "YQ=="]}}),
        stream_of(*[{"entry": {"id": "1-1", "fields": ["YQ==", "YQ=="]}}] * 2),
        stream_of({"consumer": {"group": "YQ==", "name": "YQ=="}}),
    ],
)
def test_a_bad_import_changes_nothing(cluster: Cluster, wires: list[Wire], bad: dict[str, Any]) -> None:
    assert wires[0]("SET", "a", "old") == "+OK"
    good = {"key": "YQ==", "kind": "VALUE_KIND_SORTED_SET", "elements": [{"score": 1}]}
    body = json.dumps({"namespace": "redis-0", "keys": [good, good | bad]}).encode()
    url = f"http://{cluster.http_addresses[0]}/lockstep.cache.v1.CacheService/ImportKeys"
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"}))
    assert b"INVALID_ARGUMENT" in refused.value.read()
    assert wires[0]("GET", "a") == b"old"
