"""What depends on time is the same on Lockstep as on Redis 8: idle times, and keys and fields that expire."""

from bisect import bisect
from typing import Any

import pytest
from cluster import until

from test_random import let_expire
from wire import Wire

# Milliseconds between two steps: more than Lockstep needs to see a consumer again that gets nothing.
PAUSE = 120
GROUP_STEPS = """
XGROUP CREATECONSUMER s g ada|XREADGROUP GROUP g bob STREAMS s >|XADD s 1 f v|XADD s 2 f v|XADD s 3 f v
XREADGROUP GROUP g ada COUNT 2 STREAMS s >|XREADGROUP GROUP g bob NOACK STREAMS s >|XREADGROUP GROUP g ada STREAMS s >
XREADGROUP GROUP g ada STREAMS s 1|XREADGROUP GROUP g bob STREAMS s 0|XCLAIM s g eve 99999999 1|XCLAIM s g bob 100 1
XAUTOCLAIM s g bob 99999999 0|XAUTOCLAIM s g eve 100 2|XREADGROUP GROUP g eve BLOCK 1 STREAMS s >|XACK s g 1
"""


def millis(time: list[bytes]) -> int:
    return int(time[0]) * 1_000 + int(time[1]) // 1_000


def times_of_group(wire: Wire) -> list[int]:
    """Every time that the group shows, as a Unix time; -1 for never."""
    reads = ["TIME", "XINFO CONSUMERS s g", "XPENDING s g - + 9", "XINFO STREAM s FULL"]
    time, consumers, pending, full = wire.pipeline([it.split() for it in ["MULTI", *reads, "EXEC"]])[-1]
    ages = [it[name] for it in consumers for name in (b"idle", b"inactive")] + [it[2] for it in pending]
    (group,) = full[b"groups"]
    times = [it[name] for it in group[b"consumers"] for name in (b"seen-time", b"active-time")]
    return [age if age == -1 else millis(time) - age for age in ages] + times + [it[2] for it in group[b"pending"]]


def test_a_group_remembers_the_times_that_redis_does(wires: list[Wire], real: Wire) -> None:
    # For each server, the middle of the pause before each step.
    borders: dict[Wire, list[int]] = {wires[0]: [], real: []}

    def run(wire: Wire, step: str) -> tuple[Any, list[int]]:
        until("the pause is over", lambda: millis(wire("TIME")) > borders[wire][-1] + PAUSE // 2)
        return wire(*step.split()), [bisect(borders[wire], time) for time in times_of_group(wire)]

    for wire in borders:
        wire.pipeline([["HELLO", 3], ["XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"]])
    for step in GROUP_STEPS.strip().replace("\n", "|").split("|"):
        for wire, own in borders.items():
            own.append(millis(wire("TIME")) + PAUSE // 2)
        assert run(wires[0], step) == run(real, step), step


def watch_while_it_lives(wire: Wire, write: str) -> None:
    """Watch a key that has a TTL, and let it expire."""
    ttl = 50
    while wire.pipeline([["UNWATCH"], write.split(), ["PEXPIRE", "k", ttl], ["WATCH", "k"], ["EXISTS", "k"]])[-1] == 0:
        ttl *= 2
    until("the key has expired", lambda: wire("EXISTS", "k") == 0)


@pytest.mark.parametrize("write", ["SET k v", "HSET k f v", "RPUSH k a", "XADD k 1 f v"])
@pytest.mark.parametrize("watched", ["before it is written", "while it lives", "after it has expired"])
def test_a_watch_notices_expiry_when_redis_does(wires: list[Wire], real: Wire, write: str, watched: str) -> None:
    def outcome(wire: Wire) -> Any:
        if watched == "while it lives":
            watch_while_it_lives(wire, write)
        else:
            wire.pipeline([["WATCH", "k"], write.split()])
            let_expire("k", wire)
        if watched == "after it has expired":
            wire.pipeline([["UNWATCH"], ["WATCH", "k"]])
        return wire.pipeline([["MULTI"], ["TYPE", "k"], ["DBSIZE"], ["EXEC"]])[-1]

    assert outcome(wires[0]) == outcome(real)


@pytest.mark.parametrize("fields", [["f"], ["f", "g"]], ids=["some", "all"])
def test_expired_fields_are_gone_as_in_redis(wires: list[Wire], real: Wire, fields: list[str]) -> None:
    def outcome(wire: Wire) -> Any:
        wire.pipeline([["HSET", "h", "f", 1, "g", 2], ["HPEXPIRE", "h", 1, "FIELDS", len(fields), *fields]])
        # Redis counts a field until it has removed it.
        until("the fields are removed", lambda: wire("HLEN", "h") == 2 - len(fields))
        reads = ["HGETALL h", "EXISTS h", "DBSIZE", "HTTL h FIELDS 2 f g", "HINCRBY h f 5", "HTTL h FIELDS 1 f"]
        return wire.pipeline([it.split() for it in reads])

    assert outcome(wires[0]) == outcome(real)
