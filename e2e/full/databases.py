"""The kinds of state in a Redis database. They are written in pages of keys, which all look alike but for their number.

Invariant: `pages` lists only pages whose content is known. One is dropped from it when a change is refused or in doubt.
"""

import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

from kind import Access, Kind
from lockstep.connection.wire import CACHE
from resp import ANY, NUMBER, PAGE, Batch, Exchange, Outcome, is_error, page_name, value

Steps = dict[str, list[Exchange]]

# Three founders have one lock shard.
_LOCK_SHARD = 1
_DATABASES = 64
_HOUR = 3_600


class Pages(Kind):
    """Subclasses say how a page is written and read. No step of `work` changes what `read` expects."""

    keys_per_page = 1_000
    key_bytes = 16
    first_database = 0
    is_in_lock_shard = False

    def __init__(self, access: Access) -> None:
        """Create the database, and connect to its leader, which saves the nodes from forwarding."""
        super().__init__(access)
        self.keys = [(PAGE + b":%07d" % nth).ljust(self.key_bytes, b"-") for nth in range(self.keys_per_page)]
        self.pages: list[bytes] = []
        self.names = map(page_name, itertools.count())
        self.rpc = access.rpc()
        for database in range(self.first_database, _DATABASES):
            self.rpc(CACHE.CreateNamespace, name=f"redis-{database}", settings=self.namespace_settings())
            found = self.rpc(CACHE.Inspect, namespace=f"redis-{database}", key=b"any")
            if found.shard == _LOCK_SHARD or not self.is_in_lock_shard:
                break
        else:
            raise AssertionError("no database is in the lock shard")
        self.largest_user = f"namespace redis-{database}"
        self.leader = int(found.home.removeprefix("node-") or 1) - 1
        self.redis = access.redis(self.leader, database)
        self.written = Batch(self.write())

    def namespace_settings(self) -> dict[str, object]:
        """Those that a database gets by default."""
        return {"one_shard": True}

    def write(self) -> list[Exchange]:
        """Stores a page."""
        raise NotImplementedError

    def read(self) -> list[Exchange]:
        """Reads a page."""
        raise NotImplementedError

    def changes(self) -> Steps:
        """What a full cluster may refuse."""
        return {}

    def removals(self) -> Steps:
        """What it must accept."""
        return {}

    def add(self) -> Outcome:
        """Write a page."""
        page = next(self.names)
        if (outcome := self.redis.run(self.written, page)) is Outcome.DONE:
            self.pages.append(page)
            self.count += len(self.keys)
        return outcome

    def work(self) -> None:
        """Apply each change to one page after another until it is refused, and each removal to all pages."""
        common: Steps = {
            "COPY": [(("COPY", key, key.replace(PAGE, b"c" + NUMBER)), 1) for key in self.keys],
            "RENAME": [(("RENAME", key, key.replace(PAGE, b"b" + NUMBER)), "+OK") for key in self.keys],
            "EXPIRE": [(("EXPIRE", key, 24 * _HOUR), 1) for key in self.keys],
        }
        for name, step in (self.changes() | common).items():
            self._apply(name, Batch(step), may_be_refused=True)
        for name, step in self.removals().items():
            self._apply(name, Batch(step), may_be_refused=False)

    def check(self) -> None:
        """Read all pages."""
        batch = Batch(self.read())
        for page in self.pages:
            self.access.insist(self.redis, batch, page)

    def empty(self) -> None:
        """Delete three of every four keys, which leaves gaps in all of the allocator's pages."""
        doomed = [key for nth, key in enumerate(self.keys) if nth % 4]
        batch = Batch([(("DEL", *doomed), ANY), (("EXISTS", doomed[0], self.keys[0], doomed[-1]), 1)])
        for page in self.pages:
            self.access.insist(self.redis, batch, page)

    def _apply(self, name: str, batch: Batch, *, may_be_refused: bool) -> None:
        done, remaining = [], iter(self.pages)
        for page in remaining:
            outcome = self.redis.run(batch, page)
            if outcome is Outcome.DONE:
                done.append(b"b" + page[1:] if name == "RENAME" else page)
            elif outcome is Outcome.REFUSED:
                assert may_be_refused, f"{name} was refused for lack of memory"
                break
            else:
                self.access.insist(self.redis, Batch([(("DBSIZE",), ANY)]))
        self.access.report.say(f"{name} of {len(done)} of {len(self.pages)} pages")
        self.pages = [*done, *remaining]


class Keys(Pages):
    """Small keys, which `FLUSHDB` removes."""

    keys_per_page = 4_000

    def write(self) -> list[Exchange]:
        """Values of 8 bytes."""
        return [(("MSET", *(word for nth, key in enumerate(self.keys) for word in (key, value(nth, 8)))), "+OK")]

    def read(self) -> list[Exchange]:
        """All values."""
        return [(("MGET", *self.keys), [value(nth, 8) for nth in range(len(self.keys))])]

    def changes(self) -> Steps:
        """Writes that need no more room than their old values."""
        return {"overwriting": self.write()}

    def work(self) -> None:
        """Also write huge values to an empty database, and list all keys, which may exceed the limit of a reply."""
        super().work()
        empty = self.access.redis(self.leader, _DATABASES - 1)
        for command in [("SET", "huge", b"v" * 16_000_000), *[("SETBIT", "huge", 120_000_000, 1)] * 3]:
            with contextlib.suppress(ConnectionError):
                empty.ask(*command)
            self.access.insist(empty, Batch([(("DEL", "huge"), ANY)]))
        self.access.insist(self.redis, Batch([(("KEYS", "*nothing"), []), (("RANDOMKEY",), ANY)]))
        with contextlib.suppress(ConnectionError):
            (found,) = self.redis.ask("KEYS", "*")
            assert is_error(found) or len(found) >= self.count, f"KEYS found {len(found)} of {self.count} keys"

    def empty(self) -> None:
        """Delete everything."""
        self.access.insist(self.redis, Batch([(("FLUSHDB",), "+OK"), (("DBSIZE",), 0)]))


class KeysWithTtls(Keys):
    """Small keys with a TTL, which all expire at once in the end."""

    keys_per_page = 2_000

    def write(self) -> list[Exchange]:
        """Values of 8 bytes."""
        return [(("SET", key, value(nth, 8), "EX", 12 * _HOUR), "+OK") for nth, key in enumerate(self.keys)]

    def empty(self) -> None:
        """Shorten the TTLs, which needs no memory. Where that is refused nevertheless, delete."""
        expire, delete = Batch((("PEXPIRE", key, 1), ANY) for key in self.keys), Batch([(("DEL", *self.keys), ANY)])
        for page in self.pages:
            if self.redis.run(expire, page) is not Outcome.DONE:
                self.access.insist(self.redis, delete, page)


class Hashes(Pages):
    """Small hashes. Their keys are long, or those that stay on disk would take minutes to fill a node."""

    keys_per_page = 500
    key_bytes = 256

    def write(self) -> list[Exchange]:
        """Four short fields."""
        fields = ("visits", 7, "role", "member", "spare", 0)
        return [(("HSET", key, "name", value(nth, 16), *fields), 4) for nth, key in enumerate(self.keys)]

    def read(self) -> list[Exchange]:
        """Two of them."""
        return [(("HMGET", key, "name", "role"), [value(nth, 16), b"member"]) for nth, key in enumerate(self.keys)]

    def changes(self) -> Steps:
        """A counter that keeps its length."""
        return {"HINCRBY": [(("HINCRBY", key, "visits", 1), 8) for key in self.keys]}

    def removals(self) -> Steps:
        """One field."""
        return {"HDEL": [(("HDEL", key, "spare"), 1) for key in self.keys]}


class Lists(Pages):
    """Lists of 4 kB."""

    keys_per_page = 250
    element_bytes = 1_000

    def write(self) -> list[Exchange]:
        """Four elements, and two to remove."""
        return [(("RPUSH", key, *self._elements(nth), "x", "y"), 6) for nth, key in enumerate(self.keys)]

    def read(self) -> list[Exchange]:
        """The four."""
        return [(("LRANGE", key, 0, 3), self._elements(nth)) for nth, key in enumerate(self.keys)]

    def changes(self) -> Steps:
        """Those that keep the length."""
        return {
            "LSET": [(("LSET", key, 4, "z"), "+OK") for key in self.keys],
            "LMOVE": [(("LMOVE", key, key, "RIGHT", "RIGHT"), b"y") for key in self.keys],
        }

    def removals(self) -> Steps:
        """By value, and by position."""
        by_value: list[Exchange] = [(("LREM", key, -1, "y"), 1) for key in self.keys]
        return {"LREM and LTRIM": by_value + [(("LTRIM", key, 0, 3), "+OK") for key in self.keys]}

    def _elements(self, nth: int) -> list[bytes]:
        return [value(4 * nth + at, self.element_bytes) for at in range(4)]


class LargeLists(Lists):
    """Lists of 64 kB, which fill a large node soonest."""

    keys_per_page = 32
    element_bytes = 16_000


class Jobs(Pages):
    """One list of jobs, which workers drain with a script that also stores something."""

    TAKE = """
        local jobs = redis.call('RPOP', KEYS[1], ARGV[1])
        redis.call('HSET', KEYS[2], 'last', jobs[#jobs])
        return #jobs[1]
    """
    JOB_BYTES = 500

    def write(self) -> list[Exchange]:
        """A job in place of each key."""
        return [(("LPUSH", "jobs", *(value(nth, self.JOB_BYTES) for nth in range(self.keys_per_page))), ANY)]

    def work(self) -> None:
        """Search the whole list, and move jobs as workers do."""
        search: list[Exchange] = [(("LPOS", "jobs", "nothing"), None), (("LREM", "jobs", 0, "nothing"), 0)]
        rotate: list[Exchange] = [(("BLMOVE", "jobs", "jobs", "RIGHT", "LEFT", 1), ANY)] * 100
        self.access.insist(self.redis, Batch(search + rotate))

    def check(self) -> None:
        """Count the jobs. A write that was in doubt may have added some."""
        script = "return redis.call('LLEN', KEYS[1]) >= tonumber(ARGV[1])"
        self.access.insist(self.redis, Batch([(("EVAL_RO", script, 1, "jobs", self.count), 1)]))

    def empty(self) -> None:
        """Take half of them."""
        batch = Batch([(("EVAL", self.TAKE, 2, "jobs", "reserved", self.keys_per_page // 10), self.JOB_BYTES)] * 5)
        for _ in self.pages:
            self.access.insist(self.redis, batch)


class Sets(Pages):
    """Sets of 50 members."""

    keys_per_page = 100

    def write(self) -> list[Exchange]:
        """Two more are for removing."""
        return [(("SADD", key, *self.members(nth), "x", "y"), 52) for nth, key in enumerate(self.keys)]

    def read(self) -> list[Exchange]:
        """The 50."""
        return [(("SMISMEMBER", key, *self.members(nth)), [1] * 50) for nth, key in enumerate(self.keys)]

    def changes(self) -> Steps:
        """Each set is replaced by itself, and a member moves to the next set."""
        return {
            "SUNIONSTORE": [(("SUNIONSTORE", key, key), 52) for key in self.keys],
            "SMOVE": [(("SMOVE", key, after, "x"), 1) for key, after in itertools.pairwise(self.keys)],
        }

    def removals(self) -> Steps:
        """One member."""
        return {"SREM": [(("SREM", key, "y"), 1) for key in self.keys]}

    def members(self, nth: int) -> list[bytes]:
        """Those of a key."""
        return [value(50 * nth + at, 100) for at in range(50)]


class SortedSets(Sets):
    """Sorted sets of 50 members and a huge one, in the shard that has the locks."""

    is_in_lock_shard = True

    def __init__(self, access: Access) -> None:
        """Store the huge one, and copy it while there is room."""
        super().__init__(access)
        self._huge = min(400_000, access.mib * 800) // 10_000 * 10_000
        for first in range(0, self._huge, 10_000):
            scored = (word for nth in range(first, first + 10_000) for word in (nth, f"m{nth:09}"))
            access.insist(self.redis, Batch([(("ZADD", "board", *scored), ANY)]))
        self._union = Batch([(("ZUNIONSTORE", "copy", 1, "board"), self._huge)])
        access.report.say(f"ZUNIONSTORE of {self._huge} members")
        access.insist(self.redis, self._union)

    def write(self) -> list[Exchange]:
        """Two more members are for removing."""
        scored = [
            [word for score, member in enumerate([*self.members(nth), b"x", b"y"]) for word in (b"%d" % score, member)]
            for nth in range(len(self.keys))
        ]
        return [(("ZADD", key, *words), 52) for key, words in zip(self.keys, scored, strict=True)]

    def read(self) -> list[Exchange]:
        """The 50, in order."""
        return [(("ZRANGE", key, 0, 49), self.members(nth)) for nth, key in enumerate(self.keys)]

    def changes(self) -> Steps:
        """A new score."""
        return {"ZINCRBY": [(("ZINCRBY", key, 1, "y"), b"52") for key in self.keys]}

    def removals(self) -> Steps:
        """By rank."""
        return {"ZPOPMAX": [(("ZPOPMAX", key), ANY) for key in self.keys]}

    def work(self) -> None:
        """Also try the copy again, and remove half of the huge one."""
        super().work()
        self.access.report.say(f"ZUNIONSTORE of {self._huge} members: {self.redis.run(self._union).name}")
        half = self._huge // 2
        self.access.report.say(f"ZREMRANGEBYSCORE of {half} members")
        removal: list[Exchange] = [(("ZREMRANGEBYSCORE", "board", 0, half - 1), ANY), (("ZCARD", "board"), half)]
        self.access.insist(self.redis, Batch([*removal, (("ZCARD", "copy"), self._huge)]))


class ExpiringKeys(Pages):
    """Keys that live for a second. They would fill the nodes if expiry fell behind, and none may be refused."""

    key_bytes = 200
    WRITERS = 3

    def write(self) -> list[Exchange]:
        """Each takes more than 256 bytes of memory."""
        return [(("SET", key, value(nth, 64), "PX", 1_000), "+OK") for nth, key in enumerate(self.keys)]

    def fill(self) -> None:
        """Write as fast as the cluster takes them, until they would have taken all of its memory."""
        self.largest_user = ""
        pages = [next(self.names) for _ in range(((self.access.mib << 20) // 256 - self.count) // len(self.keys))]

        def write(first: int) -> None:
            connection = self.access.redis(self.leader)
            for page in pages[first :: self.WRITERS]:
                self.access.insist(connection, self.written, page)

        with ThreadPoolExecutor(self.WRITERS) as threads:
            list(threads.map(write, range(self.WRITERS)))
        self.count += len(pages) * len(self.keys)

    def work(self) -> None:
        """Nothing lives long enough."""

    def check(self) -> None:
        """All keys must go by themselves."""
        self.access.wait("all keys have expired", lambda: self.redis.ask("DBSIZE") == [0])


class EvictingKeys(KeysWithTtls):
    """Small keys in a database that evicts, whose `max_bytes` is far above the nodes' memory."""

    def namespace_settings(self) -> dict[str, object]:
        """So only memory makes it evict."""
        return {"one_shard": True, "eviction": "EVICTION_LRU", "max_bytes": 1 << 40}


class Lru(EvictingKeys):
    """Ten times the memory is written to such a database, and nothing may be refused."""

    def __init__(self, access: Access) -> None:
        """Nothing is written yet."""
        super().__init__(access)
        self.largest_user = ""

    def fill(self) -> None:
        """Overflow it with small keys. Then add larger values and lists, or the rest would take an hour."""
        if self.count:
            return
        small, limit = self.write(), self.access.mib << 20
        strings: list[Exchange] = [
            (("SET", key + b":string", value(nth, 1_000)), "+OK") for nth, key in enumerate(self.keys[:100])
        ]
        lists: list[Exchange] = [
            (("RPUSH", key + b":list", value(nth, 16_000)), 1) for nth, key in enumerate(self.keys[:100])
        ]
        overflow = [self.written] * (limit // 200 // len(small))
        # The bytes of its values.
        page_bytes = 100 * (8 + 1_000 + 16_000)
        batches = overflow + [Batch(small[:100] + strings + lists)] * (10 * limit // page_bytes + 1)
        refused = 0
        for nth, batch in enumerate(batches):
            refused += self._write(batch) is Outcome.REFUSED
            self.count += len(small) if batch is self.written else 300
            if nth % (len(batches) // 10) == 0:
                self.access.report.say(f"{nth} of {len(batches)} batches written, {refused} refused")
        self.access.report.figure("refused_batches", refused, "count", goal=0, required=True)

    def work(self) -> None:
        """The oldest key is gone, and a new page stays."""
        self.access.insist(self.redis, Batch([(("EXISTS", self.keys[0]), 0)]), page_name(0))
        self.access.insist(self.redis, Batch(self.write() + self.read()), next(self.names))

    def empty(self) -> None:
        """There is always room."""

    def _write(self, batch: Batch) -> object:
        def attempt() -> Outcome | bool:
            return (outcome := self.redis.run(batch, next(self.names))) is not Outcome.IN_DOUBT and outcome

        return self.access.wait("an answer", attempt)
