"""Keys of the coherent cache.

Invariant: every read sees the latest value that was acknowledged to anybody, and a write takes effect once, however
often it is sent.
"""

import asyncio
import math
import weakref
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import timedelta
from typing import Any, Literal, Self, Unpack, overload

from lockstep.arguments import WrongTypeError, as_bytes, integer, millis, seconds
from lockstep.caches.caller import Caller
from lockstep.caches.collection import CollectionPage
from lockstep.caches.copies import Copy
from lockstep.caches.entry import Entry, KeyInfo, Row, Version, Written, entry_of, version_of
from lockstep.caches.fence import HasToken, fence_of
from lockstep.caches.load import Load, Loads
from lockstep.caches.namespace import (
    NamespaceDefinition,
    NamespaceInfo,
    NamespaceOptions,
    RedisSettings,
    apply,
)
from lockstep.caches.near import NearCache, NearCacheStats
from lockstep.caches.options import condition_of, lifetime_of
from lockstep.caches.transaction import Transacted, Transaction, commit
from lockstep.caches.watch import CacheWatch
from lockstep.connection.wire import CACHE, cache
from lockstep.errors import InvalidArgumentError, LockstepError
from lockstep.opening import Opening
from lockstep.paging import Page, paged
from lockstep.revisions import change

__all__ = ["Cache", "Caller", "Entry", "Load", "RedisSettings", "Version", "Written"]

# A loop of hits lets other tasks run this often: one of them renews the near cache's lease.
_HITS_PER_YIELD = 64
# How long deleting a namespace may take at least, in seconds: a node answers after two.
_DELETING = 10.0
# What the client waits in the node's place if that answer is lost, in seconds.
_DELETION_LEASE = 2.5
_MAX_KEY_BYTES = 1_024
_MAX_TTL = 365 * 24 * 3_600


class Cache:
    """The keys of one namespace. A key has 1 to 1,024 bytes, a value at most 1 MiB unless the namespace says else.

    `ttl` is how long a value lives from now on, in seconds. Without it an existing value keeps its TTL, and a new one
    gets the namespace's default; `float("inf")` is for ever. `ttl_if_new` applies only if the key has no value.
    `clear_ttl` drops the old TTL: the value gets the namespace's default, or none. A write takes one of the three.

    A write with a lock as its `fence` is refused with `STALE_TOKEN` once that lock is no longer held.
    """

    def __init__(self, caller: Caller, namespace: str, loads: Loads, users: weakref.WeakSet[Any]) -> None:
        """Name the namespace, which may not exist yet."""
        self._caller = caller
        self._loads = loads
        self._users = users
        self._near: NearCache | None = None
        self._hits = 0
        self.namespace = namespace

    async def create(
        self,
        *,
        default_ttl: float | timedelta = 0,
        write_policy: Literal["back", "back-local", "through"] | None = None,
        max_bytes: int = 0,
        eviction: Literal["none", "lru"] = "none",
        redis: RedisSettings | None = None,
        write_back_delay: float | timedelta = 0,
        max_value_bytes: int = 0,
        near_cache: bool = True,
        require_encryption: bool = False,
        one_shard: bool = False,
        spread: bool = False,
        deletion_protection: bool | None = None,
    ) -> None:
        """Create the namespace: that is no error if it exists with the same settings.

        `default_ttl` is for values whose writer names none; 0 or `math.inf` is for ever. `max_bytes` limits keys and
        values in each shard; 0 is no limit. A write beyond it is refused, unless `eviction="lru"` deletes the least
        recently used keys to make room. `redis` puts a Redis behind it. docs/use/cache.md explains the others.
        """
        wanted = NamespaceOptions(
            default_ttl=default_ttl,
            write_policy=write_policy,
            max_bytes=max_bytes,
            eviction=eviction,
            redis=redis,
            write_back_delay=write_back_delay,
            max_value_bytes=max_value_bytes,
            near_cache=near_cache,
            require_encryption=require_encryption,
            one_shard=one_shard,
            spread=spread,
        )
        # Left out, it matches whatever an existing namespace has.
        if deletion_protection is not None:
            wanted["deletion_protection"] = deletion_protection
        request = cache.CreateNamespaceRequest(name=self.namespace, settings=apply(wanted, cache.NamespaceSettings()))
        await self._caller.nodes.call(CACHE.CreateNamespace, request)

    async def declare(self, **settings: Unpack[NamespaceOptions]) -> NamespaceDefinition:
        """Create the namespace unless it exists, in which case it keeps its settings: for a program's start.

        It takes the arguments of `create`, and needs only the right to use the namespace; creating one with `redis`
        needs `cache admin`.
        """
        request = cache.DeclareNamespaceRequest(
            name=self.namespace, settings=apply(settings, cache.NamespaceSettings())
        )
        return NamespaceDefinition.from_wire((await self._caller.nodes.call(CACHE.DeclareNamespace, request)).namespace)

    async def describe(self) -> NamespaceInfo:
        """The settings of the namespace, and what it holds."""
        return NamespaceInfo.from_wire(await self._describe())

    async def update(
        self, *, if_revision: int | None = None, **changes: Unpack[NamespaceOptions]
    ) -> NamespaceDefinition:
        """Change some settings of the namespace; with `if_revision`, only if nobody else has since."""

        async def read() -> Any:
            return (await self._describe()).namespace

        async def write(**request: Any) -> Any:
            return (
                await self._caller.nodes.call(CACHE.UpdateNamespace, cache.UpdateNamespaceRequest(**request))
            ).namespace

        changed = await change(read, lambda settings: apply(changes, settings), write, if_revision)
        return NamespaceDefinition.from_wire(changed)

    async def delete_namespace(self, *, force: bool = False) -> None:
        """Delete the namespace with all its keys, unless it has `deletion_protection`.

        With `force`, even if something else manages it.
        """
        manager = (await self._describe()).namespace.manager if force else ""
        request, nodes = cache.DeleteNamespaceRequest(name=self.namespace, manager=manager), self._caller.nodes
        if not await nodes.delete(CACHE.DeleteNamespace, request, limit=max(_DELETING, nodes.request_timeout)):
            await asyncio.sleep(_DELETION_LEASE)

    def with_near_cache(self, capacity: int) -> Self:
        """The same keys, of which up to `capacity` bytes are kept in this process and read without the network.

        Reads still see the latest value: a writer waits until the copy is dropped, for 420 ms at most. Make it once: it
        lives as long as the result. Where the namespace refuses near caches, all reads go to a node.
        """
        self._caller.nodes.check()
        near = NearCache(self._caller.nodes, self.namespace, integer("capacity", capacity, 1, 1 << 60))
        self._users.add(near)
        nearer = type(self)(self._caller, self.namespace, self._loads, self._users)
        nearer._near = near
        weakref.finalize(nearer, near.abandon)
        return nearer

    @property
    def near_cache_stats(self) -> NearCacheStats:
        """What the near cache did, and has; all zero without one."""
        return NearCacheStats() if self._near is None else self._near.stats

    def near_copy(self, key: bytes | str) -> Copy | None:
        """What the near cache has of a key, without waiting. Any thread may ask."""
        return None if self._near is None else self._near.hit(_bytes(key))

    async def get(self, key: bytes | str) -> Entry | None:
        """The value of a key, with its version; None if it has none. A collection is refused: see `elements`."""
        key = _bytes(key)
        if (copy := self.near_copy(key)) is not None:
            self._hits += 1
            if self._hits % _HITS_PER_YIELD == 0:
                await asyncio.sleep(0)
            return copy.entry
        request = cache.GetRequest(namespace=self.namespace, key=key)
        return self._missed(key, await self._caller.read(request, at_own_node=self._near is not None))

    async def elements(self, key: bytes | str, *, offset: int = 0, page_size: int = 100) -> CollectionPage | None:
        """A page of a hash, set, sorted set or list: at most 1,000 elements, and 1 MiB. None if the key is absent.

        A stream is refused, as a string is: read it with a Redis client.
        """
        request = cache.GetElementsRequest(
            namespace=self.namespace,
            key=_key(key),
            offset=integer("offset", offset, 0, (1 << 64) - 1),
            page_size=integer("page_size", page_size, 1, 1_000),
        )
        found = await self._caller.nodes.call(CACHE.GetElements, request)
        return CollectionPage.from_wire(found) if found.length else None

    async def get_many(self, keys: Iterable[bytes | str]) -> list[Entry | None]:
        """The values of several keys, in their order. Each is read by itself."""
        if isinstance(keys, bytes | str):
            raise WrongTypeError("keys must be a list of keys, not one key")
        wanted = [_key(key) for key in keys]
        found = {key: copy.entry for key in wanted if (copy := self.near_copy(key)) is not None}
        misses = [key for key in dict.fromkeys(wanted) if key not in found]
        await asyncio.sleep(0)
        answers = await self._caller.read_all(self.namespace, misses, at_own_node=self._near is not None)
        for key, answer in answers.items():
            found[key] = self._missed(key, answer)
        return [found[key] for key in wanted]

    @overload
    async def get_or_load(
        self,
        key: bytes | str,
        load: Callable[[], Awaitable[bytes | str]],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        share_errors: bool = True,
    ) -> bytes: ...

    @overload
    async def get_or_load(
        self,
        key: bytes | str,
        load: Callable[[], Awaitable[bytes | str | None]],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        share_errors: bool = True,
    ) -> bytes | None: ...

    async def get_or_load(
        self,
        key: bytes | str,
        load: Callable[[], Awaitable[bytes | str | None]],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        share_errors: bool = True,
    ) -> bytes | None:
        """The value of a key. If it has none, one caller among all processes runs `load` and stores the result.

        The others wait for that value, for `timeout` seconds at most: then `LockTimeoutError` is raised. What `load`
        raises also reaches the callers of this client that waited for it. With `share_errors=False` it reaches only its
        own caller, and this call runs its `load` after another has failed. If `load` returns None, so does this call.

        Nothing is stored if the key is written or deleted during the load. If the cluster is down or refuses the value,
        the value is returned all the same, and a warning is logged. A miss needs `lock use cache-load/NAMESPACE/*`.
        """
        unreadable = failure = None
        try:
            if (entry := await self.get(key)) is not None:
                return entry.value
        except LockstepError as error:
            unreadable = error
        miss = self.begin_load(key, ttl, timeout)
        try:
            if (entry := await miss.wait(unreadable, share_errors=share_errors)) is not None:
                return entry.value
            if not miss.must_load:
                return None
            with miss.loading():
                loaded = await load()
            return await miss.store(loaded)
        except Exception as error:
            failure = error if share_errors else None
            raise
        finally:
            await miss.end(failure)

    def begin_load(self, key: bytes | str, ttl: float | timedelta | None, timeout: float | timedelta | None) -> Load:
        """The steps of `get_or_load` after a miss, for a caller that loads in another thread."""
        if ttl is not None and ttl != math.inf and not millis("ttl", ttl, _MAX_TTL):
            raise InvalidArgumentError("ttl must be more than 0 seconds")
        if timeout is not None and timeout != math.inf:
            millis("timeout", timeout)
        return Load(
            self._loads, self._caller, self.namespace, _bytes(key), lifetime=lifetime_of(ttl), timeout=seconds(timeout)
        )

    async def ttl(self, key: bytes | str) -> float | None:
        """For how many seconds a key lives on: `math.inf` if for ever, None if it has no value."""
        key = _key(key)
        # A key comes first among those that it is a prefix of.
        rows = (await self.scan(key, page_size=1, keys_only=True)).items
        return rows[0].ttl if rows and rows[0].key == key else None

    @paged
    async def scan(
        self, prefix: bytes | str = b"", *, page_size: int = 100, page_token: str = "", keys_only: bool = False
    ) -> Page[Row]:
        """The keys that begin with a prefix, in the order of their bytes: iterate over the result to get all.

        Its `items` are one page: at most 1,000 keys, and 1 MiB.
        """
        request = cache.ScanRequest(
            namespace=self.namespace,
            prefix=as_bytes("prefix", prefix),
            page_size=integer("page_size", page_size, 1, 1_000),
            page_token=page_token,
            keys_only=keys_only,
        )
        found = await self._caller.nodes.call(CACHE.Scan, request)
        return Page([Row.from_wire(row, keys_only=keys_only) for row in found.entries], found.next_page_token)

    def watch(self, prefix: bytes | str = b"") -> Opening[CacheWatch]:
        """Follow the keys that begin with a prefix. Scan once it is open, and no change slips through."""
        wanted = as_bytes("prefix", prefix)

        async def opening() -> CacheWatch:
            self._caller.nodes.check()
            watch = CacheWatch(self._caller.nodes, self.namespace, wanted)
            self._users.add(watch)
            return await watch.opened()

        return Opening(opening())

    async def inspect(self, key: bytes | str) -> KeyInfo:
        """Which nodes have a key, and what they may do with it."""
        request = cache.InspectRequest(namespace=self.namespace, key=_bytes(key))
        return KeyInfo.from_wire(await self._caller.nodes.call(CACHE.Inspect, request))

    async def put_many(
        self,
        entries: Mapping[Any, bytes | str] | Iterable[tuple[bytes | str, bytes | str]],
        *,
        ttl: float | timedelta | None = None,
    ) -> None:
        """Give several keys their values. Each is written by itself: after an error, the others may be written."""
        pairs = entries.items() if isinstance(entries, Mapping) else entries
        values, lifetime = {_key(key): _bytes(value) for key, value in pairs}, lifetime_of(ttl)
        puts = [
            cache.Operation(key=key, put=cache.Put(value=value, lifetime=lifetime)) for key, value in values.items()
        ]
        await self._caller.write_all(self.namespace, puts)

    async def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        ttl: float | timedelta | None = None,
        ttl_if_new: float | timedelta | None = None,
        clear_ttl: bool = False,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: Version | None = None,
        if_value: bytes | str | None = None,
        fence: HasToken | None = None,
    ) -> Written:
        """Give a key a value, if the condition holds; at most one of them."""
        request = cache.PutRequest(
            namespace=self.namespace,
            key=_bytes(key),
            value=_bytes(value),
            lifetime=lifetime_of(ttl, ttl_if_new, clear_ttl=clear_ttl),
            condition=condition_of(absent=if_absent, present=if_present, version=if_version, value=if_value),
            fence=None if fence is None else fence_of(fence),
        )
        written = await self._caller.write(CACHE.Put, request)
        return Written(written.written, version_of(written))

    async def delete(
        self,
        key: bytes | str,
        *,
        if_version: Version | None = None,
        if_value: bytes | str | None = None,
        fence: HasToken | None = None,
    ) -> Written:
        """Delete a key, if the condition holds."""
        request = cache.DeleteRequest(
            namespace=self.namespace,
            key=_bytes(key),
            condition=condition_of(version=if_version, value=if_value),
            fence=None if fence is None else fence_of(fence),
        )
        deleted = await self._caller.write(CACHE.Delete, request)
        return Written(deleted.deleted, version_of(deleted))

    async def increment(
        self,
        key: bytes | str,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        ttl_if_new: float | timedelta | None = None,
        clear_ttl: bool = False,
        fence: HasToken | None = None,
    ) -> int:
        """Add to a key that has a number in decimal digits, or none; return the sum.

        Every increment renews a `ttl`. For a window that ends, as in a rate limit, use `ttl_if_new`.
        """
        by = integer("by", by, -(1 << 63), (1 << 63) - 1)
        lifetime = lifetime_of(ttl, ttl_if_new, clear_ttl=clear_ttl)
        request = cache.IncrementRequest(
            namespace=self.namespace,
            key=_bytes(key),
            by=by,
            lifetime=lifetime,
            fence=None if fence is None else fence_of(fence),
        )
        return int((await self._caller.write(CACHE.Increment, request)).value)

    async def touch(self, key: bytes | str, ttl: float | timedelta | None) -> Written:
        """Change how long a key lives from now on; None or `math.inf` is for ever."""
        lifetime = lifetime_of(math.inf if ttl is None else ttl)
        request = cache.TouchRequest(namespace=self.namespace, key=_bytes(key), lifetime=lifetime)
        touched = await self._caller.write(CACHE.Touch, request)
        return Written(touched.touched, version_of(touched))

    async def transact(self, transaction: Transaction) -> Transacted:
        """Carry out operations on several keys at one moment, or none of them.

        More than one key needs a namespace that lives in one shard. Unlike a single write, a transaction is
        not repeated when its answer is lost: that raises `UnknownOutcomeError`.
        """
        return await commit(self._caller.nodes, self.namespace, transaction)

    async def _describe(self) -> Any:
        return await self._caller.nodes.call(CACHE.GetNamespace, cache.GetNamespaceRequest(name=self.namespace))

    def _missed(self, key: bytes, answer: Any) -> Entry | None:
        entry = entry_of(answer)
        if self._near is not None:
            self._near.missed(key, entry)
        return entry


def _bytes(text: bytes | str) -> bytes:
    return as_bytes("a key or value", text)


def _key(key: bytes | str) -> bytes:
    """A key that shares a request with others, which it must not have refused."""
    data = as_bytes("a key", key)
    if not 0 < len(data) <= _MAX_KEY_BYTES:
        raise InvalidArgumentError(f"a key has 1 to {_MAX_KEY_BYTES:,} bytes, not {len(data):,}")
    return data
