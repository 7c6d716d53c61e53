"""Blocking commands across nodes, through changes of leader and a graceful stop."""

import contextlib
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from cluster import Cluster, until

from test_scripts import change_leader
from wire import Wire, Word, encode


def await_blocked(wire: Wire, count: int) -> None:
    until(f"{count} clients are blocked", lambda: re.search(rb"blocked_clients:%d\r" % count, wire("INFO", "clients")))


def start(cluster: Cluster, node: int, *command: Word) -> Wire:
    wire = Wire(cluster.redis_addresses[node % 3])
    wire.socket.sendall(encode(*command))
    return wire


@pytest.mark.parametrize(
    ("command", "reply"),
    [
        (["BLPOP", "other", "k", 0], [b"k", b"a"]),
        (["BRPOP", "k", "k", 0], [b"k", b"b"]),
        (["BLMOVE", "k", "to", "LEFT", "LEFT", 0], b"a"),
        (["BRPOPLPUSH", "k", "to", 0], b"b"),
        (["BLMPOP", 0, 2, "other", "k", "LEFT", "COUNT", 5], [b"k", [b"a", b"b"]]),
        (["BZPOPMIN", "k", 0], [b"k", b"a", b"1"]),
        (["BZPOPMAX", "k", 0], [b"k", b"b", b"2"]),
        (["BZMPOP", 0, 1, "k", "MIN"], [b"k", [[b"a", b"1"]]]),
    ],
)
def test_a_waiter_is_woken_only_by_elements_of_its_kind(wires: list[Wire], command: list[Any], reply: Any) -> None:
    right, wrong = ["RPUSH", "new", "a", "b"], ["ZADD", "new", 1, "a", 2, "b"]
    if command[0].startswith("BZ"):
        right, wrong = wrong, right
    wires[0].socket.sendall(encode("INCR", "n") + encode(*command) + encode("INCR", "n"))
    assert wires[0].read() == 1
    await_blocked(wires[1], 1)
    wires[2].pipeline([wrong, ["RENAME", "new", "k"]])
    assert wires[1]("GET", "n") == b"1"
    wires[2].pipeline([right, ["RENAME", "new", "k"]])
    assert [wires[0].read(), wires[0].read()] == [reply, 2]


def test_the_longest_wait_is_served_first_on_any_node(cluster: Cluster, wires: list[Wire]) -> None:
    waiters = []
    for node in range(4):
        waiters.append(start(cluster, node, "BLPOP", "k", 0))
        await_blocked(wires[0], node + 1)
    for number, waiter in enumerate(waiters):
        await_blocked(wires[0], len(waiters) - number)
        wires[0]("RPUSH", "k", number)
        assert waiter.read() == [b"k", b"%d" % number]


def test_a_waiter_is_served_between_two_commands_but_not_inside_a_transaction(
    cluster: Cluster, wires: list[Wire]
) -> None:
    for node, wire in enumerate(wires):
        waiter = start(cluster, node + 1, "BLPOP", "k", 0)
        await_blocked(wire, 1)
        assert wire.pipeline([["MULTI"], ["RPUSH", "k", "undone"], ["DEL", "k"], ["EXEC"]])[-1] == [1, 1]
        assert wire.pipeline([["RPUSH", "k", "signal"], ["LPOP", "k"], ["DEL", "k"]]) == [1, "$-1", 0]
        assert waiter.read() == [b"k", b"signal"]


def test_a_served_move_serves_the_waiters_of_its_target(cluster: Cluster, wires: list[Wire]) -> None:
    waiters = []
    for node, (source, target) in enumerate(["cd", "bc", "ab"]):
        waiters.append(start(cluster, node, "BLMOVE", source, target, "LEFT", "LEFT", 0))
        await_blocked(wires[0], node + 1)
    push = ["EVAL", "return redis.call('RPUSH', 'a', 'item')", 0]
    assert wires[0].pipeline([push, ["EXISTS", "a", "b", "c"], ["LPOP", "d"]]) == [1, 0, b"item"]
    assert [waiter.read() for waiter in waiters] == [b"item"] * 3


def test_an_element_too_large_for_its_pushers_commit_still_arrives(cluster: Cluster, wires: list[Wire]) -> None:
    waiter, element = start(cluster, 1, "BLPOP", "k", 0), b"e" * (3 << 20)
    await_blocked(wires[0], 1)
    assert wires[0]("RPUSH", "k", element) == 1
    assert (waiter.read(), wires[2]("EXISTS", "k")) == ([b"k", element], 0)


def test_timeouts_that_race_pushes_lose_no_element(cluster: Cluster, wires: list[Wire]) -> None:
    def consume(address: str) -> list[bytes]:
        wire = Wire(address)
        replies = [wire("BLPOP", "k", 0.001 * (1 + turn % 5)) for turn in range(40)]
        return [reply[1] for reply in replies if reply != "*-1"]

    with ThreadPoolExecutor() as pool:
        consumers = pool.map(consume, cluster.redis_addresses)
        for number in range(40):
            wires[number % 3]("RPUSH", "k", number)
        popped = [element for elements in consumers for element in elements]
    assert sorted(map(int, popped + wires[0]("LRANGE", "k", 0, -1))) == list(range(40))


def test_a_waiter_that_has_timed_out_or_left_takes_nothing(cluster: Cluster, wires: list[Wire]) -> None:
    assert [wire("BLMOVE", "k", "to", "LEFT", "LEFT", 0.01) for wire in wires] == ["*-1"] * 3
    assert wires[0].pipeline([["MULTI"], ["BLPOP", "k", 0], ["EXEC"]])[-1] == ["*-1"]
    await_blocked(wires[0], 0)
    leavers = [start(cluster, node, "BLPOP", "k", 0) for node in range(3)]
    await_blocked(wires[0], 3)
    for leaver in leavers:
        leaver.socket.shutdown(socket.SHUT_WR)
        assert leaver.read() is None
    last = start(cluster, 0, "BLPOP", "k", 0)
    wires[1]("RPUSH", "k", "a", "b")
    assert (last.read(), wires[2]("LRANGE", "k", 0, -1)) == ([b"k", b"a"], [b"b"])


def test_many_waiters_outlast_a_change_of_leader(cluster: Cluster, wires: list[Wire]) -> None:
    waiters = [start(cluster, node, "BRPOP", "k", 0) for node in range(150)]
    await_blocked(wires[0], len(waiters))
    change_leader(cluster)
    assert wires[0]("LPUSH", "k", *range(len(waiters))) == len(waiters)
    assert sorted(int(waiter.read()[1]) for waiter in waiters) == list(range(len(waiters)))


def test_a_graceful_stop_delivers_every_element_that_was_popped(cluster: Cluster, wires: list[Wire]) -> None:
    popped: list[bytes] = []

    def consume(wire: Wire) -> None:
        pop = encode("BLPOP", "k", 0)
        # Input that the node has not read is what makes a careless close reset the connection.
        wire.socket.sendall(pop * 3)
        with contextlib.suppress(ConnectionError):
            while reply := wire.read():
                popped.append(reply[1])
                with contextlib.suppress(ConnectionError):
                    wire.socket.sendall(pop)

    wires[1]("RPUSH", "k", *range(20_000))
    with ThreadPoolExecutor(8) as pool:
        consumers = pool.map(consume, [Wire(cluster.redis_addresses[0]) for _ in range(8)])
        try:
            until("the consumers are busy", lambda: len(popped) > 50)
        finally:
            cluster.terminate(0)
            cluster.restart(0)
        list(consumers)
    assert sorted(map(int, popped + wires[1]("LRANGE", "k", 0, -1))) == list(range(20_000))
