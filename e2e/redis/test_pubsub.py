"""Pub/sub across nodes, and through their failures."""

import signal
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import pytest
from cluster import Cluster, until

from test_access import Secure, secure  # noqa: F401
from wire import Wire, encode

MIB = 1 << 20


@pytest.fixture
def channel() -> bytes:
    """A name that no connection of an earlier test has subscribed to."""
    return uuid.uuid4().hex.encode()


def subscribed(wire: Wire, channel: bytes) -> Wire:
    assert wire("SUBSCRIBE", channel) == [b"subscribe", channel, 1]
    return wire


def subscribers(cluster: Cluster, channel: bytes) -> list[Wire]:
    """One on each node."""
    wires = [subscribed(Wire(address), channel) for address in cluster.redis_addresses]
    for address in cluster.redis_addresses:
        counts(Wire(address), channel, len(wires))
    return wires


def counts(wire: Wire, channel: bytes, count: int) -> None:
    until(f"{count} subscribers are counted", lambda: wire("PUBSUB", "NUMSUB", channel) == [channel, count])


def payloads(wire: Wire, count: int) -> list[bytes]:
    return [wire.read()[-1] for _ in range(count)]


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_conversation_agrees_with_redis(wires: list[Wire], real: Wire, protocol: int) -> None:
    def converse(publisher: Wire) -> Iterator[Any]:
        listener = Wire("{}:{}".format(*publisher.socket.getpeername()))
        listener.pipeline([["HELLO", protocol], ["SELECT", 3]])
        commands = ["UNSUBSCRIBE", "SUBSCRIBE x y x", "PSUBSCRIBE [x-z] x*z", "SSUBSCRIBE x", "PUNSUBSCRIBE x*z w"]
        for command in [*commands, "SUNSUBSCRIBE", "UNSUBSCRIBE y", "PUNSUBSCRIBE", "UNSUBSCRIBE"]:
            listener.socket.sendall(encode(*command.split()) + encode("PING", "end"))
            while "end" not in str(reply := listener.read()):
                yield reply
            receivers = publisher.pipeline([["PUBLISH", "x", b"\0\r\n"], ["SPUBLISH", "x", ""], ["PUBLISH", "z", 1]])
            yield receivers, [listener.read() for _ in range(sum(receivers))]
            questions = ["CHANNELS y", "NUMSUB x w", "NUMSUB", "NUMPAT", "SHARDCHANNELS", "SHARDNUMSUB x y"]
            yield publisher.pipeline([["PUBSUB", *question.split()] for question in questions])

    assert list(converse(wires[0])) == list(converse(real))


def test_every_node_gets_each_publishers_messages_in_order(cluster: Cluster, wires: list[Wire], channel: bytes) -> None:
    listeners = subscribers(cluster, channel)
    sent = [[b"%d:%d" % (node, number) for number in range(1_500)] for node in range(3)]
    with ThreadPoolExecutor() as pool:
        replies = pool.map(lambda wire, texts: wire.pipeline([["PUBLISH", channel, it] for it in texts]), wires, sent)
    assert list(replies) == [[3] * 1_500] * 3
    for listener in listeners:
        got = payloads(listener, 4_500)
        assert [[it for it in got if it.startswith(b"%d:" % node)] for node in range(3)] == sent
    listeners[1]("QUIT")
    listeners[2]("RESET")
    counts(wires[0], channel, 1)


def test_only_what_is_committed_is_published(cluster: Cluster, wires: list[Wire], channel: bytes) -> None:
    listeners = subscribers(cluster, channel)
    publish = "local n = redis.call('PUBLISH', ARGV[1], ARGV[2]) "
    for wire in wires:
        never = [["MULTI"], ["PUBLISH", channel, "never"]]
        assert wire.pipeline([["WATCH", "k"], ["INCR", "k"], *never, ["EXEC"]])[-1] == "*-1"
        assert wire.pipeline([*never, ["SET", "k" * 9_000, 1], ["EXEC"]])[-1].startswith("-ERR")
        assert "stopped" in wire("EVAL", publish + "return ('x'):rep(2^27)", 0, channel, "never")
        assert wire.pipeline([["MULTI"], ["SET", "k", 1], ["PUBLISH", channel, "multi"], ["EXEC"]])[-1] == ["+OK", 3]
        assert wire("EVAL", publish + "redis.call('INCR', 'k' .. math.random()) return n", 0, channel, "script") == 3
        assert [payloads(listener, 2) for listener in listeners] == [[b"multi", b"script"]] * 3
        wire("PUBLISH", channel, "last")
        assert [payloads(listener, 1) for listener in listeners] == [[b"last"]] * 3


@pytest.mark.parametrize("node", range(3))
def test_a_connections_plain_and_scripted_messages_keep_their_order(cluster: Cluster, node: int) -> None:
    def heard() -> list[list[bytes]] | None:
        """None if a node has been so late that it had to close its subscriber."""
        wire, channel = Wire(cluster.redis_addresses[node]), uuid.uuid4().hex.encode()
        listeners = subscribers(cluster, channel)
        wire("PUBLISH", channel, "first")
        wire("EVAL", "redis.call('PUBLISH', ARGV[1], 'script')", 0, channel)
        wire("PUBLISH", channel, "last")
        got = [[message[-1] for message in islice(iter(it.read, None), 3)] for it in listeners]
        return got if all(len(it) == 3 for it in got) else None

    assert until("all subscribers get them", heard) == [[b"first", b"script", b"last"]] * 3


def test_scripts_of_all_nodes_publish_in_commit_order(cluster: Cluster, wires: list[Wire], channel: bytes) -> None:
    listeners = subscribers(cluster, channel)
    script = "redis.call('PUBLISH', ARGV[1], redis.call('INCR', KEYS[1]))"

    def count(wire: Wire) -> None:
        for _ in range(30):
            wire("EVAL", script, 1, "n", channel)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(count, [*wires, *map(Wire, cluster.redis_addresses)]))
    assert [payloads(listener, 180) for listener in listeners] == [[b"%d" % (it + 1) for it in range(180)]] * 3


def test_a_subscriber_that_falls_behind_is_closed(cluster: Cluster, wires: list[Wire], channel: bytes) -> None:
    """One does not read, and the node of another is frozen for more than the backlog holds."""
    deaf, attentive = (subscribed(Wire(address), channel) for address in cluster.redis_addresses[:2])
    # On a quiet channel, so that only its node's loss can close it.
    frozen = subscribed(wires[2], channel + b"-quiet")
    cluster.signal(2, signal.SIGSTOP)
    try:
        for number in range(18):
            wires[0]("PUBLISH", channel, bytes([number]) * 4 * MIB)
            assert attentive.read()[-1][0] == number
    finally:
        cluster.signal(2, signal.SIGCONT)
    got = [message[-1][0] for message in iter(deaf.read, None)]
    assert got == list(range(len(got)))
    assert len(got) < 18
    assert frozen.read() is None
    counts(wires[0], channel, 1)
    cluster.wait_ready()


def test_a_restart_spares_other_subscribers_and_the_scripts(
    cluster: Cluster, wires: list[Wire], channel: bytes
) -> None:
    listeners = subscribers(cluster, channel)
    name = wires[2]("SCRIPT", "LOAD", "return redis.call('PUBLISH', ARGV[1], 'after')")
    until("the script has spread", lambda: wires[0]("SCRIPT", "EXISTS", name) == [1])
    cluster.kill(2)
    try:
        wires[0]("PUBLISH", channel, "meanwhile")
        counts(wires[0], channel, 2)
        assert [payloads(listener, 1) for listener in listeners[:2]] == [[b"meanwhile"]] * 2
    finally:
        cluster.restart(2)
    wire = Wire(cluster.redis_addresses[2])
    counts(wire, channel, 2)
    until("the script is back", lambda: wire("SCRIPT", "EXISTS", name) == [1])
    wire("EVALSHA", name, 0, channel)
    assert [payloads(listener, 1) for listener in listeners[:2]] == [[b"after"]] * 2


def test_names_and_subscriptions_are_bounded(wires: list[Wire]) -> None:
    assert "4096 bytes" in wires[0]("SUBSCRIBE", "fine", "c" * 4_097)
    assert "4096 bytes" in wires[0]("PUBLISH", "c" * 4_097, 1)
    assert "unsubscribe from some" in wires[0]("PSUBSCRIBE", *(f"*{number:04000}" for number in range(9)))
    assert wires[0]("UNSUBSCRIBE") == [b"unsubscribe", "$-1", 0]


def test_messages_and_scripts_stay_within_the_rights(secure: Secure, channel: bytes) -> None:  # noqa: F811
    def connect(user: str, database: int) -> Wire:
        wire = secure.connect(user)
        wire("SELECT", database)
        return wire

    for command in [["SUBSCRIBE", channel], ["PUBLISH", channel, 1], ["PUBSUB", "CHANNELS"]]:
        assert connect("shop", 1)(*command).startswith("-NOPERM")
    assert connect("viewer", 0)("PUBLISH", channel, 1).startswith("-NOPERM")
    narrow, wide = subscribed(connect("shop", 0), channel), subscribed(connect("viewer", 1), channel)
    shop, ops = connect("shop", 0), connect("ops", 1)
    assert [wire("PUBSUB", "NUMSUB", channel)[1] for wire in [shop, ops]] == [1, 2]
    assert [shop("PUBLISH", channel, 0), ops("PUBLISH", channel, 1)] == [1, 1]
    assert connect("ops", 0)("PUBLISH", channel, "both") == 2
    assert [payloads(narrow, 2), payloads(wide, 2)] == [[b"0", b"both"], [b"1", b"both"]]

    name = ops("SCRIPT", "LOAD", "return 'secret'")
    assert shop("EVALSHA", name, 0).startswith("-NOSCRIPT")
    assert [shop("SCRIPT", "FLUSH"), ops("EVALSHA", name, 0)] == ["+OK", b"secret"]

    gone, probe, file = subscribed(connect("gone", 0), channel), connect("gone", 0), secure.pki / "auth/tokens"
    kept = [line for line in file.read_text().splitlines(keepends=True) if "gone" not in line]
    file.with_suffix(".new").write_text("".join(kept))
    file.with_suffix(".new").replace(file)
    until("the token is revoked", lambda: probe("PING").startswith("-NOAUTH"))
    ops("PUBLISH", channel, "too late")
    assert gone.read() is None
