"""Keys of every kind, and a way to compare two servers' keys."""

import math
from typing import Any

from wire import Wire

BINARY = b"\xff\x00\r\n\x1b[31m"
SCORES = ["-inf", "inf", "0.09793150749791057", "1e-300", "1.7976931348623157e308", "9007199254740991"]
TTL = 36_000
STREAM_FIELDS = b"""length last-generated-id max-deleted-entry-id entries-added entries groups name last-delivered-id
    entries-read pending consumers seen-time""".split()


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


def fill_streams(wire: Wire, large: int) -> None:
    """Write an empty stream, a small one with a TTL, and one of `large` entries. All have groups."""
    commands: list[list[Any]] = [
        ["XGROUP", "CREATE", "stream:empty", "", "7-7", "MKSTREAM"],
        *(["XADD", "stream", f"{2**64 - 1}-{it}", BINARY, "", "twice", 1, "twice", BINARY] for it in range(4)),
        ["XGROUP", "CREATE", "stream", BINARY, 0],
        ["XGROUP", "CREATECONSUMER", "stream", BINARY, "idle"],
        ["XREADGROUP", "GROUP", BINARY, BINARY, "COUNT", 3, "STREAMS", "stream", ">"],
        ["XCLAIM", "stream", BINARY, "", 0, f"{2**64 - 1}-0", "RETRYCOUNT", 9, "TIME", 1_000],
        ["XDEL", "stream", f"{2**64 - 1}-1", f"{2**64 - 1}-3"],
        ["EXPIRE", "stream", TTL],
        *(["XADD", "stream:large", f"{it // 3 + 1}-*", "n", it] for it in range(large)),
        ["XGROUP", "CREATE", "stream:large", "workers", 0],
        ["XREADGROUP", "GROUP", "workers", "ada", "COUNT", large // 4, "STREAMS", "stream:large", ">"],
        ["XTRIM", "stream:large", "MAXLEN", large - 2],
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
        "+stream": ["XINFO STREAM", "FULL", "COUNT", 0],
    }
    named = zip(keys, kinds, strict=True)
    values = wire.pipeline([(*reads[kind][0].split(), key, *reads[kind][1:]) for key, kind in named])
    rows = zip(keys, kinds, values, ttls, strict=True)
    return {key: (kind, _comparable(kind, value), math.ceil((ttl - 60) / 3_600)) for key, kind, value, ttl in rows}


def _comparable(kind: str, value: Any) -> Any:
    if kind == "+hash":
        return sorted(zip(value[::2], value[1::2], strict=True))
    if kind == "+zset":
        return list(zip(value[::2], map(float, value[1::2]), strict=True))
    if kind == "+stream":
        return _stored_fields(value)
    return sorted(value) if kind == "+set" else value


def _stored_fields(flat: list[Any]) -> dict[bytes, Any]:
    """Of a stream, a group or a consumer in `XINFO`, without what depends on the server's release."""
    fields = {name: value for name, value in zip(flat[::2], flat[1::2], strict=True) if name in STREAM_FIELDS}
    for name in fields.keys() & {b"groups", b"consumers"}:
        fields[name] = [_stored_fields(it) for it in fields[name]]
    return fields
