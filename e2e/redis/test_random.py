"""Seeded random programs get the same replies from Lockstep as from Redis 7.0."""

import os
import random
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from cluster import until

from wire import Wire, Word

ROUNDS = int(os.environ.get("ROUNDS", "400"))
# TTLs are multiples of this many seconds, so that the time between two replies does not matter.
STEP = 1_000
TEMPLATES = """
GET k|SET k v|SET k v o|SET k v o o|SET k v EX t|SET k v o PX t000|SET k v EX n0000|SETNX k v|SETEX k t v
GETSET k v|GETDEL k|GETEX k|GETEX k PERSIST|GETEX k EX t|GETEX k o|MGET k k k|MSET k v k v|MSET k v k|MSETNX k v k v
INCR k|DECR k|INCRBY k v|DECRBY k v|APPEND k v|STRLEN k|GETRANGE k n n|SETRANGE k n v|DEL k k|UNLINK k|EXISTS k k k
TOUCH k k|TYPE k|EXPIRE k t|EXPIRE k t c|EXPIRE k t c c|EXPIRE k n0000|PEXPIRE k t000|EXPIREAT k 1|TTL k|PERSIST k
RENAME k k|RENAMENX k k|HSET k f v|HSET k f v f v|HSET k f v f|HMSET k f v|HSETNX k f v|HGET k f|HMGET k f f|HGETALL k
HDEL k f f|HEXISTS k f|HLEN k|HKEYS k|HVALS k|HSTRLEN k f|HINCRBY k f v|HSCAN k 0 MATCH p|INCRBYFLOAT real x
HINCRBYFLOAT reals f x|PING|PING v|ECHO v|GET|GET k k|SET k|PSETEX k t000 v
"""
SCRIPTS = [
    "return redis.call(unpack(ARGV))",
    "return {redis.pcall(unpack(ARGV)), 'end'}",
    "redis.setresp(3) return redis.pcall(unpack(ARGV))",
    "local ok, reply = pcall(redis.call, unpack(ARGV)) return {ok, type(reply), reply}",
    'return {cjson.encode({ARGV, #ARGV / 3}), cjson.decode(\'[1.5,"a",{"b":[]}]\'), redis.sha1hex(ARGV[1])}',
    "redis.call('SET', 'part', #ARGV / 7) return {redis.call('GET', 'part'), bit.bxor(#ARGV, -5), bit.tohex(-#ARGV)}",
]
WORDS: dict[str, list[Word]] = {
    "k": ["a", "b", "ab", "key:1", b"\xff\x00"],
    "f": ["f", "g", "", "10"],
    "v": ["", "x", "0", "7", "-3", "007", "+1", " 1", "1.5", "line\r\n", 2**63 - 1, -(2**63)],
    "n": [-9, -2, -1, 0, 1, 3, 9],
    "n0000": [-10_000, 0, "x", 2**63 - 1],
    "o": ["NX", "XX", "GET", "KEEPTTL", "nx", "bad"],
    "c": ["NX", "XX", "GT", "LT", "bad"],
    "x": ["1.5", "-0.25", "3", "1e2", ".5", "x", ""],
    "p": ["*", "a*", "?", "*b", "[a-f]", "[^a]*", "key:\\1", "*[0-9]"],
}


@pytest.fixture
def real(tmp_path: Path) -> Iterator[Wire]:
    program = shutil.which(os.environ.get("LOCKSTEP_REDIS", "redis-server"))
    if not program or "v=7.0." not in subprocess.check_output([program, "--version"], text=True):
        pytest.skip("it needs Redis 7.0: set LOCKSTEP_REDIS")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [program, "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--logfile", "log"]
    server = subprocess.Popen(command, cwd=tmp_path)

    def is_ready() -> bool:
        with suppress(FileNotFoundError):
            return "Ready to accept" in (tmp_path / "log").read_text()
        return False

    try:
        until("Redis is ready", is_ready)
        yield Wire(f"127.0.0.1:{port}")
    finally:
        server.kill()
        server.wait()


class Programs:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        # No TTL comes twice, or GT and LT would depend on timing.
        self.ttls = self.random.sample(range(STEP, 200_000 * STEP, STEP), 100_000)

    def word(self, token: str) -> Word:
        if token in {"t", "t000"}:
            return f"{self.ttls.pop()}{token[1:]}"
        return self.random.choice(WORDS.get(token, [token]))

    def plain(self) -> list[Word]:
        template = self.random.choice(TEMPLATES.strip().replace("\n", "|").split("|"))
        return [self.word(token) for token in template.split()]

    def command(self) -> list[Word]:
        command = self.plain()
        if self.random.random() > 0.15 or command[0] == "TTL" or b"\xff\x00" in command:
            return command
        keys = WORDS["k"][: self.random.randrange(6)]
        return ["EVAL", self.random.choice(SCRIPTS), len(keys), *keys, *command]

    def pipeline(self) -> list[list[Word]]:
        commands = [self.command() for _ in range(self.random.randrange(1, 12))]
        kind = self.random.random()
        if kind < 0.3:
            return [["MULTI"], *commands, [self.random.choice(["EXEC"] * 5 + ["DISCARD"])]]
        if kind < 0.45:
            key = self.word("k")
            between = self.random.choice([["SET", key, "7"], ["GET", key], ["SET", "other", "1"], ["UNWATCH"]])
            return [["WATCH", key], between, ["MULTI"], *commands, ["EXEC"]]
        return [*commands, ["KEYS", self.word("p")], ["DBSIZE"]]


def comparable(command: list[Word], reply: Any) -> Any:
    if command[0] == "TTL" and isinstance(reply, int) and reply > 0:
        return round(reply / STEP)
    if command[0] == "EVAL":
        # Redis casts Lua's 2^63 to an integer, which C leaves undefined. Lockstep gives the largest one.
        return repr(reply).replace(str(-(2**63)), str(2**63 - 1))
    return sorted(reply) if command[0] == "KEYS" else reply


def replies(wire: Wire, commands: list[list[Word]]) -> list[Any]:
    found = wire.pipeline(commands)
    if commands[-1] == ["EXEC"] and isinstance(found[-1], list):
        queued = commands[commands.index(["MULTI"]) + 1 : -1]
        found[-1] = [comparable(*pair) for pair in zip(queued, found[-1], strict=True)]
    return [comparable(*pair) for pair in zip(commands, found, strict=True)]


@pytest.mark.parametrize("protocol", [2, 3])
def test_random_programs_get_the_replies_of_redis(wires: list[Wire], real: Wire, protocol: int) -> None:
    seed = int(os.environ.get("LOCKSTEP_SEED", random.randrange(2**32)))
    programs = Programs(seed)
    for wire in [real, *wires]:
        wire("HELLO", protocol)
    for _ in range(ROUNDS):
        commands = programs.pipeline()
        ours, theirs = replies(programs.random.choice(wires), commands), replies(real, commands)
        for command, our, their in zip(commands, ours, theirs, strict=True):
            assert our == their, f"LOCKSTEP_SEED={seed}: {command} in {commands}"
