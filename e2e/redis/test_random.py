"""Seeded random programs get the same replies from Lockstep as from Redis 8."""

import os
import random
import re
from typing import Any

import pytest
from cluster import until

from wire import Wire, Word

ROUNDS = int(os.environ.get("ROUNDS", "400"))
# TTLs are multiples of this many seconds, so that the time between two replies does not matter.
STEP = 1_000
# Tokens that WORDS has are replaced by one of their words, and those of BULK by many.
STRINGS = """
GET k|SET k v|SET k v o|SET k v o o|SET k v EX t|SET k v o PX t000|SET k v EX n0000|SETNX k v|SETEX k t v
GETSET k v|GETDEL k|GETEX k|GETEX k PERSIST|GETEX k EX t|GETEX k o|MGET k k k|MSET k v k v|MSET k v k|MSETNX k v k v
INCR k|DECR k|INCRBY k v|DECRBY k v|APPEND k v|STRLEN k|GETRANGE k n n|SETRANGE k n v|DEL k k|UNLINK k|EXISTS k k k
TOUCH k k|TYPE k|EXPIRE k t|EXPIRE k t c|EXPIRE k t c c|EXPIRE k n0000|PEXPIRE k t000|EXPIREAT k 1|TTL k|PERSIST k
RENAME k k|RENAMENX k k|HSET k f v|HSET k f v f v|HSET k f v f|HMSET k f v|HSETNX k f v|HGET k f|HMGET k f f|HGETALL k
HDEL k f f|HEXISTS k f|HLEN k|HKEYS k|HVALS k|HSTRLEN k f|HINCRBY k f v|HSCAN k 0 MATCH p|INCRBYFLOAT real x
HINCRBYFLOAT reals f x|PING|PING v|ECHO v|GET|GET k k|SET k|PSETEX k t000 v
SET k v if v o|SET k v ifd digest o|SET k v o if v if v|SET k v ifd v|DELEX k|DELEX k if v|DELEX k ifd digest|DIGEST k
DELEX k v v|DELEX k v|MSETEX 2 k v k v o|MSETEX n k v EX t|MSETEX 1 k v o o|HSCAN k 0 NOVALUES
HSCAN k 0 NOVALUES MATCH p|SET k text|LCS k k|LCS k k lcs lcs|LCS k k IDX MINMATCHLEN n lcs|CLIENT NO-TOUCH OFF
"""
# These have keys of their own, because Redis reorders the fields of a hash by their TTLs.
FIELD_TTLS = """
HSET j f v f v|HSET j f v f v|HEXPIRE j t FIELDS 2 f f|HEXPIRE j t c FIELDS 1 f|HPEXPIRE j t000 FIELDS 1 f c|HDEL j f
HEXPIRE j n0000 c FIELDS n f|HEXPIREAT j 1 c FIELDS 1 f|HPEXPIREAT j n FIELDS 2 f f|HTTL j FIELDS 2 f f|HLEN j|TTL j
HTTL j FIELDS n f|HPERSIST j FIELDS 2 f f|HGETDEL j FIELDS 2 f f|HGETDEL j FIELDS n f|HGETEX j FIELDS 2 f f
HGETEX j EX t FIELDS 2 f f|HGETEX j ttl FIELDS 1 f|HGETEX j PXAT n FIELDS 1 f|HSETEX j EX t FIELDS 2 f v f v|COPY j j
HSETEX j ttl ttl FIELDS 1 f v|HSETEX j ttl PX t000 FIELDS n f v|HSETEX j EXAT 1 FIELDS 1 f v|HINCRBY j f n|RENAME j j
HSETNX j f v|HMGET j f f f|HRANDFIELD j all|DEL j|HTTL j FIELDS 2 f f
"""
BITS = """
SETBIT k at bit|GETBIT k at|BITCOUNT k|BITCOUNT k n n|BITCOUNT k n n unit|BITPOS k bit|BITPOS k bit n|BITPOS k bit n n
BITPOS k bit n n unit|BITOP op k k|BITOP op k k k k
BITOP op k k k|BITFIELD k GET int at SET int at by|BITFIELD_RO k GET int at|GET k
BITFIELD k OVERFLOW mode INCRBY int at by SET int at by|BITFIELD_RO k SET int at by|SET k v|DEL k
"""
# These are long enough to be patched, and their patches overlap.
LARGE_STRINGS = """
SETRANGE big 9000 v|SETRANGE big far v|APPEND big v|SETBIT big farbit bit|GETBIT big farbit|GETRANGE big far far
BITFIELD big INCRBY int farbit by GET int farbit|STRLEN big|BITCOUNT big|GET big|COPY big big REPLACE|RENAME big big
EXPIRE big t|TTL big
"""
# The strings are not compared: Redis's PFCOUNT changes their header.
HYPERLOGLOGS = """
PFADD h m m|PFADD h|PFADD h visitors|PFADD h visitors|PFCOUNT h|PFCOUNT h h|PFCOUNT h any|PFMERGE h|PFMERGE h h h
SET plain v|DEL h|EXPIRE h t|TTL h
"""
# Redis overflows on the largest index of LSET, and changes an element.
LISTS = """
LPUSH l m m m|RPUSH l m m|RPUSH l members|LPUSHX l m|RPUSHX l m m|LPOP l|RPOP l|LPOP l i|RPOP l i|LLEN l|LINDEX l i
LRANGE l i i|LRANGE l 0 -1|LSET l n m|LTRIM l i i|LREM l i m|LINSERT l side m m|LPOS l m|LPOS l m RANK n COUNT i
LPOS l m MAXLEN i RANK v|RPOPLPUSH l l|LMOVE l l end end|LMPOP 2 l l end|LMPOP n l end COUNT i|BLPOP l l wait
BRPOP l wait|BRPOPLPUSH l l wait|BLMOVE l l end end wait|BLMPOP wait 2 l l end COUNT i
"""
SETS = """
SADD s m m m|SADD s n n|SADD s members|SREM s m m|SREM s members|SCARD s|SISMEMBER s m|SMISMEMBER s m m|SMEMBERS s
SMOVE s s m|SPOP s all|SRANDMEMBER s all|SUNION s s|SINTER s s|SDIFF s s s|SUNIONSTORE s s s|SINTERSTORE s s s
SDIFFSTORE s s s|SINTERCARD 2 s s|SINTERCARD n s LIMIT i|SSCAN s 0 MATCH p COUNT 9999
"""
SORTED_SETS = """
ZADD z y m y m|ZADD z n m n m n m|ZADD z scored|ZADD z flag y m|ZADD z flag flag y m|ZADD z flag y m y m|ZINCRBY z y m
ZREM z m m|ZCARD z|ZSCORE z m|ZMSCORE z m m|ZRANK z m|ZREVRANK z m|ZCOUNT z r r|ZRANGE z 0 -1 WITHSCORES|ZRANGE z i i
ZRANGE z i i how|ZRANGE z r r BYSCORE how LIMIT i i|ZRANGE z n n LIMIT n n|ZREVRANGE z i i how|ZRANGEBYSCORE z r r
ZRANGEBYSCORE z r r WITHSCORES LIMIT i i|ZREVRANGEBYSCORE z r r LIMIT i i|ZRANGESTORE z z i i|ZREMRANGEBYRANK z i i
ZRANGESTORE z z r r BYSCORE how|ZREMRANGEBYSCORE z r r|ZPOPMIN z|ZPOPMAX z|ZPOPMIN z i|ZPOPMAX z i|ZMPOP 2 z z top
ZMPOP n z top COUNT i|BZPOPMIN z z wait|BZPOPMAX z wait|BZMPOP wait 2 z z top COUNT i|ZUNION 2 z s how|ZDIFF 2 z s how
ZUNION 2 z z WEIGHTS w w AGGREGATE sum WITHSCORES|ZINTER 2 z z WEIGHTS w w AGGREGATE sum WITHSCORES|ZINTER n z z s
ZUNIONSTORE z 2 z s|ZINTERSTORE z 2 z z AGGREGATE sum|ZDIFFSTORE z 2 z z|ZINTERCARD 2 z z LIMIT i|ZRANDMEMBER z all
ZADD names 0 m 0 m 0 m|ZRANGEBYLEX names e e|ZREVRANGEBYLEX names e e LIMIT i i|ZRANGE names e e BYLEX how
ZLEXCOUNT names e e|ZREMRANGEBYLEX names e e|ZSCAN z 0 MATCH p COUNT 9999|ZSCAN z 0 NOVALUES|ZRANK z m WITHSCORE
ZREVRANK z m WITHSCORE|ZADD z double m|ZINCRBY z double m
"""
# Generated ids would depend on the clock, and approximate trims of some entries on Redis's encoding.
STREAMS = """
XADD q new f v|XADD q new f v f v|XADD q new f v|XADD q new f v|XADD q new f|XADD q id f v|XADD q NOMKSTREAM new f v
XADD q MAXLEN cap new f v|XADD q MINID = id new f v|XADD q MAXLEN ~ bulk LIMIT bulk new f v|XTRIM q MAXLEN cap|XLEN q
XTRIM q MINID id|XTRIM q MAXLEN ~ bulk|XTRIM q MAXLEN cap LIMIT n|XTRIM q MAXLEN 9 MINID 9|XDEL q id id|XRANGE q - +
XRANGE q from from|XRANGE q from + COUNT n|XREVRANGE q + from COUNT n|XSETID q later|XREAD COUNT n STREAMS q id
XSETID q later ENTRIESADDED cap MAXDELETEDID id|XREAD STREAMS q q id after|XREAD BLOCK ms STREAMS q after
XGROUP CREATE q grp after|XGROUP CREATE q grp 0 MKSTREAM|XGROUP CREATE q grp after MKSTREAM ENTRIESREAD n
XGROUP SETID q grp after|XGROUP SETID q grp from ENTRIESREAD n|XGROUP DESTROY q h|XGROUP CREATECONSUMER q grp who
XGROUP DELCONSUMER q grp who|XREADGROUP GROUP grp who STREAMS q >|XREADGROUP GROUP grp who COUNT n STREAMS q q > after
XREADGROUP GROUP grp who COUNT 1 STREAMS q >|XREADGROUP GROUP grp who STREAMS q 0|XPENDING q grp
XACK q grp id id id id|XDEL q id id id id
XREADGROUP GROUP grp who NOACK COUNT 1 BLOCK ms STREAMS q >|XPENDING q grp from + n|XPENDING q grp IDLE age - + 9 who
XCLAIM q grp who age id id|XCLAIM q grp who 0 id id claim claim|XCLAIM q grp who 0 id FORCE IDLE 500000000 LASTID id
XCLAIM q grp who age id RETRYCOUNT n|XAUTOCLAIM q grp who age from|XAUTOCLAIM q grp who age - COUNT n JUSTID
XINFO STREAM q|XINFO STREAM q FULL|XINFO STREAM q FULL COUNT n|XINFO GROUPS q|XINFO GROUPS q|XINFO CONSUMERS q grp
XADD q refs MAXLEN cap new f v|XTRIM q MAXLEN cap refs|XTRIM q refs MINID id|XTRIM q MAXLEN ~ cap DELREF|XSETID q id
XTRIM q MAXLEN ~ cap LIMIT bulk ACKED|XTRIM q refs MAXLEN 9 refs|XDELEX q IDS 2 id id|XDELEX q refs IDS 2 id id
XDELEX q IDS n id refs|XACKDEL q grp refs IDS 3 id id id|XACKDEL q grp IDS n id|XACKDEL q grp IDS 2 id id refs
XADD q new f v|XADD q new f v|XADD q new f v|XADD q new f v|XREADGROUP GROUP grp who COUNT 3 STREAMS q >
"""
ANY_KIND = """
TYPE any|EXISTS any any|DEL any|RENAME any any|RENAMENX any any|COPY any any|COPY any any REPLACE|EXPIRE any t|TTL any
PERSIST any|GET any|MGET any any|SET any v o|KEYS p|DBSIZE|SCAN 0 COUNT 1000 TYPE kind|HRANDFIELD k all|SORT any order
SORT any ALPHA order LIMIT n n|SORT any BY rank* GET # GET *->f order|SORT_RO any ALPHA GET *|RPUSH l n n n|SADD s n m
SORT any BY none order LIMIT n n STORE l|SORT any order STORE l|ZADD z n m n n|HSET k f v|SET k n|LRANGE l 0 -1
MSET rank1 n rank3 n ranka i|OBJECT REFCOUNT any any|CLIENT GETNAME any|SCRIPT KILL any|PUBSUB NUMPAT any
"""
FAMILIES = [
    family.strip().replace("\n", "|").split("|")
    for family in [STRINGS, FIELD_TTLS, BITS, LARGE_STRINGS, HYPERLOGLOGS, LISTS, SETS, SORTED_SETS, STREAMS, ANY_KIND]
]
UNORDERED = {"KEYS", "SMEMBERS", "SPOP", "SRANDMEMBER", "SUNION", "SINTER", "SDIFF", "ZRANDMEMBER", "HRANDFIELD"}
SCANS = {"SCAN", "SSCAN", "ZSCAN"}
UNSCRIPTED = {"TTL", "HTTL", "CLIENT", "SCRIPT", *UNORDERED, *SCANS}
# Their replies have times, and estimates of Redis's encoding.
TIMED = {"XINFO", "XPENDING"}
# Those estimates, and the fields of XINFO for options that Lockstep refuses.
UNCOMPARED = [b"radix-tree-keys", b"radix-tree-nodes", b"idmp-duration", b"idmp-maxsize", b"nacked-count"]
UNCOMPARED += [b"pids-tracked", b"iids-tracked", b"iids-added", b"iids-duplicates"]
# Milliseconds that no run lasts.
LONG = 99_999_999
# Words for each element. The larger sizes take a collection past its small form.
BULK = {"members": 1, "scored": 2, "visitors": 2}
BULK_SIZES = [5, 5, 40, 900]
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
    "j": [*["j1", "j2"] * 5, "plain"],
    "l": [*["l1", "l2"] * 5, "a"],
    "s": [*["s1", "s2", "s3"] * 4, "a"],
    "z": [*["z1", "z2"] * 5, "a"],
    "q": [*["q1"] * 8, "q2", "q2", "a"],
    "grp": [*["g"] * 5, "h"],
    "who": ["ada", "bob", ""],
    "cap": [0, 5, 9, 30, 30, 30, -1],
    "bulk": [0, 9_999, 9_999],
    "age": [0, 0, -1, LONG, "x"],
    "ms": [1, 1, 1, -1, "x"],
    "claim": ["FORCE", "JUSTID", "justid", "bad"],
    "any": ["a", "b", "l1", "s1", "z1", "q2"],
    "h": [*["h1", "h2", "h3"] * 3, "plain"],
    "big": ["big1", "big1", "big2"],
    "far": [0, 3, 4_500, 4_503, 8_990, 9_010, 9_100],
    "farbit": [5, 30, 36_001, 36_020, 72_100, 73_000],
    "m": ["a", "b", "ab", "", "1", "3", "10", "-2", "500"],
    "i": [-600, -3, -2, -1, -1, 0, 0, 1, 1, 2, 3, 300, 2**63 - 1, "x"],
    "all": [0, 9_999, 9_999, "x"],
    "double": ["1e-5", "0.000123", "1.2345e-4", "1234.5678901", "12345.678901234", "4e18", "5e18", "-1.25e25", "1e300"],
    "y": [0, 1, 1, -3, "0.1", "2.5", "1.7e+12", "7366768523587586", "1e17", "1e-7", "+inf", "-inf", "nan", ""],
    "r": ["-inf", "-inf", "+inf", "inf", "(inf", 0, 1, "(1", "(3", "2.5", "(-2", 400, "(", "x"],
    "e": ["-", "-", "+", "+", "[a", "(a", "[b", "(10", "[", "(", "a"],
    "w": [1, 2, "0.5", "inf", "x"],
    "flag": ["NX", "XX", "GT", "LT", "CH", "incr"],
    "how": ["REV", "WITHSCORES"],
    "sum": ["SUM", "MIN", "max", "bad"],
    "side": ["BEFORE", "after", "bad"],
    "end": ["LEFT", "RIGHT", "left", "right", "MIN"],
    "top": ["MIN", "MAX", "min", "max", "LEFT"],
    "wait": ["0.001", "0.001", "1e-3", -1, "x"],
    "order": ["ASC", "DESC"],
    "kind": ["string", "hash", "list", "set", "ZSET", "stream", "bad"],
    "at": [0, 1, 7, 8, 13, 70, "#1", -1],
    "bit": [0, 1, 0, 1, 2],
    "unit": ["BIT", "bit", "BYTE", "bad"],
    "op": ["AND", "OR", "xor", "NOT", "DIFF", "diff1", "ANDOR", "ONE", "bad"],
    "refs": ["KEEPREF", "DELREF", "ACKED", "acked"],
    "if": ["IFEQ", "IFNE", "ifeq"],
    # Redis answers twice to a SET with GET and a malformed digest.
    "ifd": ["IFDEQ", "IFDNE"],
    # Those of "7" and of "".
    "digest": ["06eed105b82285fa", "2D06800538D394C2"],
    "text": ["ohmytext", "mynewtext", "abcabcab", "cbacbaxab"],
    "lcs": ["LEN", "IDX", "withmatchlen", "WITHMATCHLEN", "bad"],
    "ttl": ["FNX", "FXX", "KEEPTTL", "keepttl", "PERSIST", "bad"],
    "int": ["u1", "i1", "i5", "u8", "u16", "i32", "u63", "i64", "u64"],
    "by": [0, 1, -1, 100, -200, 70_000, 2**40, -(2**40)],
    "mode": ["WRAP", "SAT", "fail", "bad"],
}


def is_scriptable(command: list[Word]) -> bool:
    # Lua visits the map of several streams in another order.
    if "STREAMS" in command and len(command) > command.index("STREAMS") + 3:
        return False
    return command[0] not in UNSCRIPTED | TIMED and b"\xff\x00" not in command


class Programs:
    def __init__(self, seed: int, families: list[list[str]]) -> None:
        self.families = families
        self.random = random.Random(seed)
        # No TTL comes twice, or GT and LT would depend on timing.
        self.ttls = self.random.sample(range(STEP, 200_000 * STEP, STEP), 100_000)
        # Of the latest id of a stream's entry.
        self.millisecond = 1

    def stream_id(self, token: str) -> Word:
        if token in {"new", "later"}:
            self.millisecond += 1 if token == "later" else self.random.randrange(2)
            return f"{self.millisecond}-{0 if token == 'later' else self.random.choice('**1')}"
        millisecond = max(self.millisecond - self.random.randrange(8), 0)
        recent = [millisecond, f"{millisecond}-0", f"{millisecond}-1"] * 4
        others = {"id": ["0-0", "1-x"], "from": ["-", "-", "+", f"({millisecond}", "(0-0"], "after": [*"$>+", 0]}
        return self.random.choice([*recent, *others[token]])

    def word(self, token: str) -> Word:
        if token in {"new", "later", "id", "from", "after"}:
            return self.stream_id(token)
        if token in {"t", "t000"}:
            return f"{self.ttls.pop()}{token[1:]}"
        return self.random.choice(WORDS.get(token, [token]))

    def words(self, token: str) -> list[Word]:
        if token in BULK:
            bound = 10**9 if token == "visitors" else 1_000
            return [self.random.randrange(bound) for _ in range(BULK[token] * self.random.choice(BULK_SIZES))]
        return [self.word(token)]

    def plain(self, family: list[str]) -> list[Word]:
        command = [word for token in self.random.choice(family).split() for word in self.words(token)]
        if family is not FAMILIES[0] and self.random.random() < 0.03:
            command.append("extra")
        return command

    def command(self, family: list[str]) -> list[Word]:
        command = self.plain(family)
        if self.random.random() > 0.15 or not is_scriptable(command):
            return command
        keys = WORDS["k"][: self.random.randrange(6)]
        return ["EVAL", self.random.choice(SCRIPTS), len(keys), *keys, *command]

    def pipeline(self) -> list[list[Word]]:
        families = self.random.choices(self.families, [len(family) for family in self.families], k=2)
        commands = [self.command(self.random.choice(families)) for _ in range(self.random.randrange(1, 24))]
        kind = self.random.random()
        if kind < 0.3:
            return [["MULTI"], *commands, [self.random.choice(["EXEC"] * 5 + ["DISCARD"])]]
        if kind < 0.45:
            key = self.word("k")
            between = self.random.choice([["SET", key, "7"], ["GET", key], ["SET", "other", "1"], ["UNWATCH"]])
            if kind < 0.37:
                key, name = self.random.choice([("l1", "LPUSHX"), ("s1", "SADD"), ("s1", "SREM"), ("z1", "ZREM")])
                between = [name, key, self.word("m")]
            return [["WATCH", key], between, ["MULTI"], *commands, ["EXEC"]]
        return [*commands, ["KEYS", self.word("p")], ["DBSIZE"], ["INFO", "keyspace"]]


def timeless(reply: Any, name: Any = None) -> Any:
    """A reply of XINFO without its times and estimates, and without what Redis has added since 8.2."""
    if isinstance(reply, int):
        return "a time" if reply > LONG or (name in (b"idle", b"inactive") and reply >= 0) else reply
    items = [part for pair in reply.items() for part in pair] if isinstance(reply, dict) else reply
    if not isinstance(items, list):
        return reply
    parts = zip([None, *items], items, strict=False)
    return type(reply), [timeless(it, name) for name, it in parts if name not in UNCOMPARED and it not in UNCOMPARED]


def untimed(command: list[Word], reply: Any) -> Any:
    if command[0] == "XPENDING" and command[3:] and isinstance(reply, list):
        return [(entry, consumer, idle > LONG, deliveries) for entry, consumer, idle, deliveries in reply]
    if command[0] == "INFO":
        # Redis takes the mean TTL from a sample, some time later.
        return re.findall(rb"db0:keys=\d+,expires=\d+,avg_ttl=", reply)
    return timeless(reply) if command[0] == "XINFO" else reply


def in_steps(ttl: Any) -> Any:
    if isinstance(ttl, list):
        return [in_steps(it) for it in ttl]
    return round(ttl / STEP) if isinstance(ttl, int) and ttl > 0 else ttl


def comparable(command: list[Word], reply: Any) -> Any:
    reply = untimed(command, reply)
    if command[0] in {"TTL", "HTTL"}:
        return in_steps(reply)
    if command[0] == "EVAL":
        # Redis casts Lua's 2^63 to an integer, which C leaves undefined. Lockstep gives the largest one.
        return repr(reply).replace(str(-(2**63)), str(2**63 - 1))
    if not isinstance(reply, list):
        return reply
    if command[0] == "ZSCAN":
        # Redis spells a large whole score in two ways here, depending on the set's encoding.
        return reply[0], sorted(zip(reply[1][::2], map(float, reply[1][1::2]), strict=True))
    if command[0] in SCANS:
        return reply[0], sorted(reply[1])
    return sorted(reply) if command[0] in UNORDERED else reply


def replies(wire: Wire, commands: list[list[Word]]) -> list[Any]:
    found = wire.pipeline(commands)
    if commands[-1] == ["EXEC"] and isinstance(found[-1], list):
        queued = commands[commands.index(["MULTI"]) + 1 : -1]
        found[-1] = [comparable(*pair) for pair in zip(queued, found[-1], strict=True)]
    return [comparable(*pair) for pair in zip(commands, found, strict=True)]


def agree(our: Any, their: Any) -> bool:
    """Redis now and then spells a double with 16 or more digits, where Lockstep finds fewer."""
    ours, theirs = (re.split(r"(\d[\d.]*(?:e[+-]\d+)?)", repr(reply)) for reply in (our, their))

    def is_respelled(short: str, long: str) -> bool:
        return bool(re.match(r"[\d.]{16}", long)) and not short.isdigit() and float(short) == float(long)

    return len(ours) == len(theirs) and all(a == b or is_respelled(a, b) for a, b in zip(ours, theirs, strict=True))


def let_expire(key: Word, *servers: Wire) -> None:
    for wire in servers:
        wire("PEXPIRE", key, 1)
    until("the key has expired", lambda: not any(wire("EXISTS", key) for wire in servers))


@pytest.mark.parametrize("protocol", [2, 3])
# Consumer groups reach their interesting states only after many commands on one key.
@pytest.mark.parametrize("families", [FAMILIES, [it for it in FAMILIES if "XLEN q" in it]], ids=["all", "streams"])
def test_random_programs_get_the_replies_of_redis(
    wires: list[Wire], real: Wire, protocol: int, families: list[list[str]]
) -> None:
    seed = int(os.environ.get("LOCKSTEP_SEED", random.randrange(2**32)))
    programs = Programs(seed, families)
    for wire in [real, *wires]:
        wire("HELLO", protocol)
    for _ in range(ROUNDS):
        if programs.random.random() < 0.05:
            let_expire(programs.word("any"), programs.random.choice(wires), real)
        commands = programs.pipeline()
        ours, theirs = replies(programs.random.choice(wires), commands), replies(real, commands)
        for command, our, their in zip(commands, ours, theirs, strict=True):
            assert our == their or agree(our, their), f"LOCKSTEP_SEED={seed}: {command} in {commands}"
