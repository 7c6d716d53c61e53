"""Keys of every kind, and a way to compare two servers' keys."""

import math
from typing import Any

from wire import Wire

BINARY = b"\xff\x00\r\n\x1b[31m"
SCORES = ["-inf", "inf", "0.09793150749791057", "1e-300", "1.7976931348623157e308", "9007199254740991"]
TTL = 36_000


def fill(wire: Wire, large: int) -> None:
    """Write a small key of each kind with a TTL, and a collection of `large` elements of each kind without one."""
    numbers = range(large)
    commands: list[list[Any]] = [
        ["SET", BINARY, BINARY],
        ["SET", "empty", ""],
        ["HSET", "hash", BINARY, "", "", BINARY],
        ["SADD", "set", "", BINARY, 7],
        ["ZADD", "zset", *(word for score in SCORES for word in (score, f"at {score}"))],
        ["RPUSH", "list", "b", "", BINARY, "b"],
        ["HSET", "large:hash", *(word for it in numbers for word in (f"field-{it}", it))],
        ["SADD", "large:set", *numbers],
        ["ZADD", "large:zset", *(word for it in numbers for word in (it % 50 / 7, it))],
        ["RPUSH", "large:list", *(it % 999 for it in numbers)],
        *(["EXPIRE", key, TTL] for key in (BINARY, "hash", "set", "zset", "list")),
    ]
    assert not [reply for reply in wire.pipeline(commands) if str(reply).startswith("-")]


def contents(wire: Wire) -> dict[bytes, Any]:
    """Each key's type, value, and TTL in hours; 0 without one."""
    keys = wire("KEYS", "*")
    kinds, ttls = (wire.pipeline([(command, key) for key in keys]) for command in ("TYPE", "TTL"))
    reads: dict[str, list[Any]] = {
        "+string": ["GET"],
        "+hash": ["HGETALL"],
        "+set": ["SMEMBERS"],
        "+zset": ["ZRANGE", 0, -1, "WITHSCORES"],
        "+list": ["LRANGE", 0, -1],
    }
    values = wire.pipeline([(reads[kind][0], key, *reads[kind][1:]) for key, kind in zip(keys, kinds, strict=True)])
    rows = zip(keys, kinds, values, ttls, strict=True)
    return {key: (kind, _comparable(kind, value), math.ceil((ttl - 60) / 3_600)) for key, kind, value, ttl in rows}


def _comparable(kind: str, value: Any) -> Any:
    if kind == "+hash":
        return sorted(zip(value[::2], value[1::2], strict=True))
    if kind == "+zset":
        return list(zip(value[::2], map(float, value[1::2]), strict=True))
    return sorted(value) if kind == "+set" else value
