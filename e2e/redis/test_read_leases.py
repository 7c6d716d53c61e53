"""Followers answer reads from their own replicas, and never with an older value than anybody has seen."""

import re
import signal
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import Cluster, until
from relay import RelayedCluster

from test_abandoned import leader
from wire import Wire, Word, encode


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[RelayedCluster]:
    cluster = RelayedCluster(tmp_path)
    yield cluster
    cluster.stop()


def replica_hits(cluster: Cluster, at: int) -> float:
    with urllib.request.urlopen(f"http://{cluster.http_addresses[at]}/metrics") as page:
        return float(re.findall(rb'^lockstep_cache_hits\{state="replica"\} (\S+)', page.read(), re.MULTILINE)[0])


def reads_itself(cluster: Cluster, at: int, wire: Wire, *command: Word) -> bool:
    before = replica_hits(cluster, at)
    wire(*command)
    return replica_hits(cluster, at) > before


def leased(cluster: Cluster, at: int) -> Wire:
    """A connection to a follower that has just answered a read itself."""
    wire = Wire(cluster.redis_addresses[at])
    until("the follower has a lease", lambda: reads_itself(cluster, at, wire, "EXISTS", "nothing"))
    return wire


def test_followers_answer_strings_collections_and_deadlines_themselves(nodes: RelayedCluster) -> None:
    home = leader(nodes)
    deadline = 4_000_000_000_123
    writer = Wire(nodes.redis_addresses[home])
    writer.pipeline([["SET", "text", "t", "PXAT", deadline], ["HSET", "hash", "f", "v"], ["RPUSH", "list", "a"]])
    reads = [["GET", "text"], ["HGETALL", "hash"], ["LRANGE", "list", 0, -1], ["PEXPIRETIME", "text"]]
    for at in {0, 1, 2} - {home}:
        wire = leased(nodes, at)
        for read in reads:
            until(f"{read[0]} stays on its node", lambda: reads_itself(nodes, at, wire, *read))  # noqa: B023
            assert wire(*read) == writer(*read)
        assert wire("PEXPIRETIME", "text") == deadline


def test_a_ttl_is_never_longer_on_a_follower_than_on_the_leader(nodes: RelayedCluster) -> None:
    home = leader(nodes)
    far = (home + 1) % 3
    # The follower's own expiry clock is behind by the time that entries take to reach it.
    nodes.relays[home, far].delay = 0.01
    writer = Wire(nodes.redis_addresses[home])
    writer("HSET", "hash", "f", "v")
    writer("EXPIRE", "hash", 600)
    reader = leased(nodes, far)
    assert all(writer("PTTL", "hash") >= reader("PTTL", "hash") for _ in range(200))


@pytest.mark.parametrize("witness", ["writer", "leader", "follower", "script", "scan"])
def test_nobody_sees_a_write_that_a_holder_has_not_received(nodes: RelayedCluster, witness: str) -> None:
    home = leader(nodes)
    near, far = (home + 1) % 3, (home + 2) % 3
    writer, at_home = (Wire(nodes.redis_addresses[home]) for _ in range(2))
    at_near, at_far = leased(nodes, near), leased(nodes, far)
    count = "return redis.call('scard', KEYS[1])"
    has_seen = {
        "writer": lambda: writer.read() == 1,
        "leader": lambda: at_home("SMEMBERS", "set") == [b"new"],
        "follower": lambda: at_near("SMEMBERS", "set") == [b"new"],
        "script": lambda: at_home("EVAL_RO", count, 1, "set") == 1,
        "scan": lambda: at_home("KEYS", "set") == [b"set"],
    }[witness]
    # A new script would first wait until every node has its source.
    at_home("SCRIPT", "LOAD", count)
    # Only the leader's own connections are slow, so the far follower's lease is renewed as before.
    nodes.relays[home, far].delay = 0.3
    writer.socket.sendall(encode("SADD", "set", "new"))
    while not has_seen():
        pass
    assert at_far("SMEMBERS", "set") == [b"new"]


def test_a_slow_follower_loses_its_lease_and_asks_the_leader(nodes: RelayedCluster) -> None:
    home = leader(nodes)
    far = (home + 1) % 3
    writer, reader = Wire(nodes.redis_addresses[home]), leased(nodes, far)
    nodes.relays[home, far].delay = 0.08

    def has_lost_it() -> bool:
        count = writer("HINCRBY", "hash", "n", 1)
        assert reader("HGET", "hash", "n") == b"%d" % count
        return not reads_itself(nodes, far, reader, "SCARD", "unwritten")

    until("the lease is lost", has_lost_it)
    assert all(has_lost_it() for _ in range(10))


def test_a_follower_that_wakes_from_a_pause_shows_what_was_written_meanwhile(nodes: RelayedCluster) -> None:
    home = leader(nodes)
    paused = (home + 1) % 3
    writer, reader = Wire(nodes.redis_addresses[home]), leased(nodes, paused)
    nodes.signal(paused, signal.SIGSTOP)
    try:
        assert writer("HSET", "hash", "state", "paid") == 1
        reader.socket.sendall(encode("HGET", "hash", "state"))
    finally:
        nodes.signal(paused, signal.SIGCONT)
    assert reader.read() == b"paid"


def test_followers_stop_reading_a_namespace_that_has_been_back_local(nodes: RelayedCluster) -> None:
    nodes.ctl("cache", "ns", "create", "redis-0")
    follower = (leader(nodes) + 1) % 3
    reader = leased(nodes, follower)
    nodes.ctl("cache", "ns", "update", "redis-0", "--write-policy", "back-local")
    nodes.ctl("cache", "ns", "update", "redis-0", "--write-policy", "back")
    other = Wire(nodes.redis_addresses[follower])
    assert other.pipeline([["SELECT", 1], ["SET", "k", "v"]]) == ["+OK", "+OK"]
    until("the shard's lease is held", lambda: reads_itself(nodes, follower, other, "SCARD", "set"))
    until("the port knows the policy", lambda: reader("SCARD", "set") == 0)
    assert not reads_itself(nodes, follower, reader, "SCARD", "set")
