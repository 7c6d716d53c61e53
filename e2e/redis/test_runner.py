"""Programs at their home: keys that scripts compute, listings, and writes through the loss of the leader."""

import itertools
import json
import select
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import lockstep
from cluster import Cluster, until

from wire import Wire, encode

# For so many seconds at least, a node looks for a leader. A starved machine may elect none in that time.
LEADERLESS_LIMIT = 5


def connect(cluster: Cluster, node: int) -> Wire:
    return Wire(cluster.redis_addresses[node % 3])


def test_many_callers_compute_keys(cluster: Cluster, wires: list[Wire]) -> None:
    source = "local id = redis.call('incr', KEYS[1]) redis.call('hset', 'order:' .. id, 'by', ARGV[1]) return id"

    def order(caller: int) -> list[Any]:
        wire = connect(cluster, caller)
        return [wire("EVAL", source, 1, "last", caller) for _ in range(15)]

    with ThreadPoolExecutor(32) as pool:
        callers = {number: b"%d" % by for by, numbers in enumerate(pool.map(order, range(32))) for number in numbers}
    assert set(callers) == set(range(1, 481))
    assert wires[0].pipeline([["HGET", f"order:{number}", "by"] for number in callers]) == list(callers.values())


def test_a_key_named_by_chance_and_time(wires: list[Wire]) -> None:
    source = "local key = math.random() .. redis.call('time')[2] redis.call('set', key, 1) return key"
    keys = {wire("EVAL", source, 0) for wire in wires}
    assert set(wires[0]("KEYS", "*")) == keys


def test_a_chain_of_keys_that_name_each_other(wires: list[Wire]) -> None:
    wires[0].pipeline([["SET", f"k{at}", f"k{at + 1}"] for at in range(300)])
    assert wires[2]("GET", "k100") == b"k101"
    source = "local key = 'k0' while redis.call('exists', key) == 1 do key = redis.call('getdel', key) end return key"
    assert wires[1]("EVAL", source, 0) == b"k300"
    assert (wires[2]("EXISTS", "k100"), wires[2]("DBSIZE")) == (0, 0)


def test_an_undeclared_key_that_native_clients_write(cluster: Cluster, wires: list[Wire]) -> None:
    wires[0]("SET", "count", 0)

    def count(caller: int) -> list[Any]:
        if caller % 2:
            wire = connect(cluster, caller)
            return [wire("EVAL", "return redis.call('incr', 'count')", 0) for _ in range(40)]
        with lockstep.connect(cluster.endpoints) as client:
            return [client.cache("redis-0").increment("count") for _ in range(40)]

    with ThreadPoolExecutor(6) as pool:
        assert {number for numbers in pool.map(count, range(6)) for number in numbers} == set(range(1, 241))


def test_a_listing_sees_every_program_before_it(cluster: Cluster, wires: list[Wire]) -> None:
    source = "local n = #redis.call('keys', 'k*') redis.call('set', 'k' .. n, 1) return redis.call('dbsize')"

    def add(caller: int) -> list[Any]:
        wire = connect(cluster, caller)
        return [wire("EVAL", source, 0) for _ in range(10)]

    with ThreadPoolExecutor(9) as pool:
        assert {size for sizes in pool.map(add, range(9)) for size in sizes} == set(range(1, 91))
    commands = [["MULTI"], ["DEL", "k0"], ["SET", "new", 1], ["KEYS", "k0*"], ["KEYS", "n*"], ["DBSIZE"], ["EXEC"]]
    assert wires[0].pipeline(commands)[-1] == [1, "+OK", [], [b"new"], 90]


def test_reads_do_not_wait_for_a_script_on_another_key(cluster: Cluster, wires: list[Wire]) -> None:
    wires[0].pipeline([["HSET", "hash", "f", 1], ["RPUSH", "list", "a"], ["ZADD", "board", 2, "m"], ["SET", "s", "v"]])
    reads = [["HGETALL", "hash"], ["LRANGE", "list", 0, -1], ["ZSCORE", "board", "m"], ["TTL", "s"], ["GET", "s"]]
    source = "redis.call('set', KEYS[1], 1) for _ = 1, tonumber(ARGV[1]) do end"
    # The scripts get longer until one outlasts the reads.
    turns = (10**6 << attempt for attempt in itertools.count(1))

    def overtake() -> bool:
        leader, script = leader_of(cluster), encode("EVAL", source, 1, "other", next(turns))
        writers = {wire.socket: wire for wire in (connect(cluster, leader), connect(cluster, leader))}
        for writer in writers:
            writer.sendall(script)
        # Once one script has ended, the other is ahead of every later program.
        select.select(list(writers), [], [], 120)
        for wire in wires:
            assert wire.pipeline(reads) == [[b"f", b"1"], [b"a"], b"2", -1, b"v"]
        answered = select.select(list(writers), [], [], 0)[0]
        assert all(wire.read() for wire in writers.values())
        return len(answered) == 1

    until("all nodes answer while a script runs", overtake)


def test_every_node_reads_what_was_acknowledged(cluster: Cluster, wires: list[Wire]) -> None:
    wires[0]("SET", "created", 1)

    def work(worker: int) -> None:
        nodes, key = [connect(cluster, at) for at in range(3)], f"list:{worker}"
        for length in range(1, 31):
            assert nodes[length % 3].pipeline([["RPUSH", key, length], ["LLEN", key]]) == [length, length]
            for wire in nodes:
                assert wire.pipeline([["LLEN", key], ["LINDEX", key, -1]]) == [length, b"%d" % length]

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(6)))


def test_reads_that_the_leader_declines_are_answered_all_the_same(wires: list[Wire]) -> None:
    item, long = b"x" * 10_000, b"y" * 5_000
    wires[0].pipeline([["RPUSH", "wide", *[item] * 200], ["SET", "long", long], ["RPUSH", "ids", 1, 2]])
    wires[0].pipeline([["MSET", "w1", 9, "w2", 3], ["HSET", "brief", "f", 1], ["PEXPIRE", "brief", 1]])
    until("the hash has expired", lambda: wires[0]("HLEN", "brief") == 0)
    for wire in wires:
        assert wire("LRANGE", "wide", 0, -1) == [item] * 200
        assert wire.pipeline([["LLEN", "wide"], ["GET", "long"]]) == [200, long]
        assert wire("SORT_RO", "ids", "BY", "w*") == [b"2", b"1"]
        assert wire("HGETALL", "brief") == []


def test_a_flush_voids_a_load(cluster: Cluster, wires: list[Wire]) -> None:
    # More keys than one step of a flush deletes.
    wires[0].pipeline([["SET", at, 1] for at in range(5_000)])

    def load() -> bytes:
        assert wires[1]("FLUSHDB") == "+OK"
        return b"stale"

    with lockstep.connect(cluster.endpoints) as client:
        client.cache("redis-0").get_or_load("page", load)
    assert wires[2]("KEYS", "*") == []


def leader_of(cluster: Cluster) -> int:
    def name() -> str | None:
        status = json.loads(cluster.ctl("status", "-o", "json"))
        return {node["node_id"]: node["name"] for node in status["nodes"]}.get(status["shards"][-1]["leader"])

    return int(until("the shard has a leader", name).removeprefix("node-")) - 1


def test_surviving_connections_push_and_pop_exactly_once(cluster: Cluster, wires: list[Wire]) -> None:
    wires[0]("SET", "created", 1)
    leader, rounds, stop = leader_of(cluster), [0] * 24, threading.Event()

    def work(worker: int) -> None:
        wire, key = connect(cluster, leader + 1 + worker % 2), f"jobs:{worker}"
        while not stop.is_set():
            job = b"%d" % rounds[worker]
            for command, expected in [(["LPUSH", key, job], 1), (["LLEN", key], 1), (["RPOP", key], job)]:
                began = time.monotonic()
                reply = wire(*command)
                is_error = reply is None or str(reply).startswith("-")
                if is_error and time.monotonic() - began > LEADERLESS_LIMIT:
                    return
                assert reply == expected, command
            rounds[worker] += 1

    with ThreadPoolExecutor(len(rounds)) as pool:
        workers = [pool.submit(work, worker) for worker in range(len(rounds))]

        def advance() -> None:
            before = list(rounds)
            until("all go on", lambda: all(it.done() or rounds[at] > before[at] + 3 for at, it in enumerate(workers)))

        try:
            advance()
            cluster.kill(leader)
            cluster.restart(leader)
            advance()
        finally:
            stop.set()
        for worker in workers:
            worker.result()
