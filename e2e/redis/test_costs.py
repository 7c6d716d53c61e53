"""A write costs what it changes, and a string that is written in parts reads the same on every path."""

import re
import urllib.request
from pathlib import Path

from cluster import Cluster, until

from wire import Wire

LARGE = 1_250_000


def logged(cluster: Cluster) -> float:
    """The bytes that the first node has written to its logs."""
    with urllib.request.urlopen(f"http://{cluster.http_addresses[0]}/metrics") as page:
        return float(re.findall(rb"^lockstep_storage_log_written_bytes (\S+)", page.read(), re.MULTILINE)[0])


def test_small_writes_and_large_reads_log_little(tmp_path: Path) -> None:
    node = Cluster(tmp_path, 1, {"SHARDS": "1"}, front_ends=True)
    try:
        wire = Wire(node.redis_addresses[0])
        wire.pipeline([["SETRANGE", "bits", LARGE - 1, "x"], ["PFADD", "visitors", *range(20_000)]])
        wire("HSET", "hash", "field", "v" * 100_000)
        until("the log has the values", lambda: logged(node) > LARGE + 100_000)
        before, read, expire = logged(node), ["HGETALL", "hash"], ["EXPIRE", "hash", 5_000]
        for nth in range(10):
            assert wire("SETBIT", "bits", 1_000_000 * nth, 1) == 0
            assert wire("BITFIELD", "bits", "INCRBY", "u8", 64, 1) == [nth + 1]
            assert wire("SETRANGE", "bits", 100 + nth, "patch") == LARGE + nth
            assert wire("APPEND", "bits", "x") == LARGE + nth + 1
            assert wire("PFADD", "visitors", *(f"{nth}:{part}" for part in range(3))) in {0, 1}
            first, *_, last = wire.pipeline([read, expire, read])
            assert first == last == [b"field", b"v" * 100_000]
        assert logged(node) - before < 90_000
    finally:
        node.stop()


def test_a_patched_string_is_whole_for_every_reader(cluster: Cluster, wires: list[Wire], tmp_path: Path) -> None:
    expected = b"head" + b"." * 19_996 + b"tail"
    wires[0]("SET", "text", "." * 20_000)
    assert [wires[1]("SETRANGE", "text", 0, "head"), wires[2]("APPEND", "text", "tail")] == [20_000, 20_004]
    assert wires[0]("EXPIRE", "text", 5_000) == 1
    for wire in wires:
        assert wire.pipeline([["GET", "text"], ["STRLEN", "text"]]) == [expected, len(expected)]
    assert wires[1].pipeline([["COPY", "text", "copy"], ["GET", "copy"], ["DEL", "copy"]]) == [1, expected, 1]
    assert cluster.ctl("cache", "get", "redis-0", "text").strip() == expected.decode()
    assert expected.decode() in cluster.ctl("-o", "json", "cache", "scan", "redis-0")
    cluster.ctl("backup", "save", str(tmp_path / "backup"))
    other = Cluster(tmp_path, 1, {"SHARDS": "1"}, front_ends=True)
    try:
        other.ctl("backup", "restore", str(tmp_path / "backup"))
        assert Wire(other.redis_addresses[0])("APPEND", "text", "!") == len(expected) + 1
        other.kill(0)
        other.restart(0)
        assert Wire(other.redis_addresses[0])("GET", "text") == expected + b"!"
    finally:
        other.stop()


def test_a_leader_that_lacks_a_script_gets_it_and_runs_the_pipeline_once(wires: list[Wire]) -> None:
    source = "return redis.call('INCR', KEYS[1]) --" + "x" * 30_000
    for database, wire in enumerate(wires, 31):
        # A leader compiles a script for each database, so it lacks this one in the next.
        name = wire.pipeline([["SELECT", 0], ["SCRIPT", "LOAD", source]])[-1]
        wire.pipeline([["SELECT", database], ["DEL", "n"]])
        calls = [["INCR", "n"], ["EVALSHA", name, 1, "n"], ["EVAL", source, 1, "n"], ["INCR", "n"]]
        assert wire.pipeline(calls) == [1, 2, 3, 4]
        assert wire.pipeline([*calls, ["DEL", "n"]]) == [5, 6, 7, 8, 1]
