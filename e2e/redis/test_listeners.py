"""Keyspace notifications and client tracking, across nodes."""

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from cluster import Cluster, until
from redis.cache import CacheConfig

from test_access import Secure, secure  # noqa: F401
from test_scripts import change_leader
from wire import Wire, Word

SETTING = "notify-keyspace-events"
FLUSH = ("push", b"invalidate", "_")
COMMANDS = (
    "SET k v EX 100; APPEND k w; INCR n; PERSIST k; EXPIRE k 100; RENAME k r; COPY r c; GETDEL c; EXPIRE r -1;"
    "MSET a 1 b 2; DEL b nothing a; SETBIT bits 9 1; PFADD p x; RPUSH l a b; LMOVE l m LEFT RIGHT; RPOPLPUSH l m;"
    "LTRIM m 5 5; LPOP m; HSET h f v; HSET h f v; HDEL h f; SADD s x y; SREM s z; SUNIONSTORE u s; SREM s x y;"
    "ZADD z 1 a; ZADD z INCR 1 a; ZMPOP 1 z MIN; XADD x MAXLEN 0 1-1 f v; XGROUP CREATE x g 0; XADD x 2-1 f v;"
    "XREADGROUP GROUP g c STREAMS x >; XACK x g 2-1; XDEL x 2-1; XGROUP DESTROY x g; INCR x;"
    "XGROUP CREATE x g 0; XREADGROUP GROUP g idle STREAMS x >; XCLAIM x g none 0 9; XADD x 3 f v; XADD x 4 f v;"
    "XREADGROUP GROUP g c STREAMS x >; XDELEX x ACKED IDS 1 3; XACKDEL x g IDS 1 3; XTRIM x MAXLEN 0 DELREF;"
    "MSETEX 2 a 1 b 2; MSETEX 1 a 1 EX 100; SET a 2 IFEQ 1; DELEX a IFEQ 1; DELEX a IFEQ 2; BITOP ONE o b b;"
    "HSETEX h EX 100 FIELDS 3 f 1 g 2 i 3; HPERSIST h FIELDS 1 f; HEXPIRE h 100 FIELDS 1 f;"
    "HGETEX h PERSIST FIELDS 1 g; HEXPIREAT h 1 FIELDS 1 i; HGETDEL h FIELDS 2 f g;"
    "HSETEX h EXAT 1 FIELDS 1 f 1; HSET h f 1; HPEXPIRE h 0 FIELDS 1 f;"
    "EVAL redis.call('SET','e',1) 0; FLUSHDB; SET end 1"
)


@pytest.fixture
def notify(wires: list[Wire]) -> Iterator[Callable[[str], None]]:
    """Sets the classes of events on all nodes, until the test ends."""

    def configure(classes: str) -> None:
        assert wires[0]("CONFIG", "SET", SETTING, classes) == "+OK"
        expected = [[SETTING.encode(), classes.encode()]] * 3
        until("all nodes know", lambda: [wire("CONFIG", "GET", SETTING) for wire in wires] == expected)

    yield configure
    configure("")


def listener(address: str, pattern: str) -> Wire:
    wire = Wire(address)
    assert wire("PSUBSCRIBE", pattern)[-1] == 1
    return wire


def test_commands_have_the_notifications_of_redis(
    cluster: Cluster,
    wires: list[Wire],
    notify: Callable[[str], None],
    real: Wire,
) -> None:
    def events(writer: Wire, address: str) -> list[Any]:
        wire = listener(address, "__keyspace@0__:*")
        writer.pipeline([command.split() for command in COMMANDS.split(";")])
        heard = list(iter(lambda: wire.read()[2:], [b"__keyspace@0__:end", b"set"]))
        wire("QUIT")
        return heard

    notify("AK")
    real("CONFIG", "SET", SETTING, "AK")
    assert events(wires[0], cluster.redis_addresses[1]) == events(real, "{}:{}".format(*real.socket.getpeername()))


def test_expiry_and_native_writes_are_announced(
    cluster: Cluster, wires: list[Wire], notify: Callable[[str], None]
) -> None:
    notify("g$xK")
    wire = listener(cluster.redis_addresses[2], "__keyspace@0__:k")
    wires[1]("SET", "k", 1, "PX", 1)
    assert [wire.read()[-1] for _ in range(3)] == [b"set", b"expire", b"expired"]
    cluster.ctl("cache", "put", "redis-0", "k", "native")
    assert wire.read()[-1] == b"set"
    wire("QUIT")


def test_notifications_stay_within_the_rights(secure: Secure) -> None:  # noqa: F811
    shop, viewer, ops = secure.connect("shop"), secure.connect("viewer"), secure.connect("ops")
    assert viewer("CONFIG", "SET", SETTING, "KEA") == "+OK"
    assert viewer("CONFIG", "SET", SETTING, "KE$").startswith("-NOPERM")
    assert viewer.pipeline([["CONFIG", "GET", SETTING], ["SELECT", 1], ["CONFIG", "GET", SETTING]]) == [
        [SETTING.encode(), b"AKE"],
        "+OK",
        [SETTING.encode(), b""],
    ]
    assert "Invalid event class" in shop("CONFIG", "SET", SETTING, "K?")
    assert shop("CONFIG", "SET", SETTING, "E$") == "+OK"
    assert ops.pipeline([["SELECT", 1], ["CONFIG", "GET", SETTING]])[-1] == [SETTING.encode(), b""]
    assert ops("CONFIG", "SET", SETTING, "E$") == "+OK"
    shop("PSUBSCRIBE", "__key*")
    ops.pipeline([["SET", "secret", 1], ["SELECT", 0], ["SET", "open", 1], ["CONFIG", "SET", SETTING, ""]])
    assert shop.read()[2:] == [b"__keyevent@0__:set", b"open"]


def test_a_new_leader_closes_only_the_listeners_of_keys(
    cluster: Cluster, wires: list[Wire], notify: Callable[[str], None]
) -> None:
    wires[0]("SET", "k", 1)
    notify("xE")
    keys, news = (listener(cluster.redis_addresses[0], pattern) for pattern in ("__keyevent@0__:*", "news.*"))
    change_leader(cluster)
    assert keys.read() is None
    assert news("PING") == [b"pong", b""]
    news("QUIT")


def test_the_setting_outlives_all_nodes(tmp_path: Path) -> None:
    node = Cluster(tmp_path, 1, {"SHARDS": "1"}, front_ends=True)
    try:
        assert Wire(node.redis_addresses[0])("CONFIG", "SET", SETTING, "$E") == "+OK"
        node.kill(0)
        node.restart(0)
        wire = Wire(node.redis_addresses[0])
        until("the setting is back", lambda: wire("CONFIG", "GET", SETTING) == [SETTING.encode(), b"$E"])

        def heard() -> Any:
            """None if the new leader has closed the listener."""
            keys = Wire(node.redis_addresses[0])
            return keys("SUBSCRIBE", "__keyevent@0__:set") and wire("SET", "k", 1) and keys.read()

        assert until("a notification comes", heard) == [b"message", b"__keyevent@0__:set", b"k"]
    finally:
        node.stop()


def tracker(address: str, *options: Word) -> Wire:
    wire = Wire(address)
    assert wire.pipeline([["HELLO", 3], ["CLIENT", "TRACKING", "ON", *options]])[-1] == "+OK"
    return wire


@pytest.mark.parametrize("node", range(3))
@pytest.mark.parametrize(
    ("options", "commands", "told"),
    [
        ("", "MGET a b", [b"a", b"b"]),
        ("", "HGETALL c", [b"c"]),
        ("NOLOOP", "SET a 1; GET a", [b"a"]),
        ("OPTIN", "GET a; CLIENT CACHING YES; MULTI; PTTL b; GET b; EXEC; GET c", [b"b"]),
        ("OPTOUT", "CLIENT CACHING NO; GET a; GET b", [b"b"]),
        ("BCAST PREFIX c", "GET a", [b"c"]),
    ],
)
def test_a_client_hears_of_the_keys_that_it_tracks(
    cluster: Cluster, node: int, options: str, commands: str, told: list[bytes]
) -> None:
    def heard() -> Any:
        """None if the cache was flushed, as it is when a node has been late."""
        writer = Wire(cluster.redis_addresses[1])
        writer("FLUSHDB")
        wire = tracker(cluster.redis_addresses[node], *options.split())
        replies = wire.pipeline([command.split() for command in commands.split(";")])
        writer("MSET", "a", 2, "b", 2, "c", 2)
        push = wire.read()
        wire("QUIT")
        return None if any(isinstance(it, tuple) for it in replies) or push == FLUSH else push

    assert until("an invalidation comes", heard) == ("push", b"invalidate", told)


def test_invalidations_are_redirected_to_another_node(cluster: Cluster, wires: list[Wire]) -> None:
    target = Wire(cluster.redis_addresses[1])
    client = target("CLIENT", "ID")
    target("SUBSCRIBE", "__redis__:invalidate")
    wire = Wire(cluster.redis_addresses[0])
    assert wire("CLIENT", "TRACKING", "ON", "REDIRECT", client) == "+OK"

    def heard() -> Any:
        wire("GET", "k")
        wires[2]("INCR", "k")
        return (message := target.read())[-1] != "$-1" and message

    assert until("an invalidation comes", heard) == [b"message", b"__redis__:invalidate", [b"k"]]
    target("QUIT")
    until("the redirection is broken", lambda: b"broken_redirect" in wire("CLIENT", "TRACKINGINFO")[1])
    wire("QUIT")


def test_the_client_side_cache_of_redis_py_works_unchanged(cluster: Cluster, wires: list[Wire]) -> None:
    url = f"redis://{cluster.redis_addresses[0]}"
    with redis.from_url(url, protocol=3, cache_config=CacheConfig(), socket_timeout=120) as client:

        def is_cached(value: bytes) -> bool:
            read = client.get("greeting")
            return [read, *(entry.cache_value for entry in client.get_cache().collection.values())] == [value, value]

        for value in (b"old", b"new"):
            assert wires[1]("SET", "greeting", value) == "+OK"
            until("the cache has the value", partial(is_cached, value))


def test_a_new_leader_flushes_the_caches(cluster: Cluster) -> None:
    wire = tracker(cluster.redis_addresses[0])
    change_leader(cluster)
    assert wire.read() == FLUSH
    wire("QUIT")
