"""Keys of the coherent cache.

Invariant: every read sees the latest value that was acknowledged to anybody, and a write takes effect once, however
often it is sent: it keeps its identity, and one try has ended before the next begins.
"""

import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import count
from typing import Any, Literal, NamedTuple, Required, TypedDict

from lockstep.arguments import WrongTypeError, as_bytes, integer, millis
from lockstep.connection import clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, Method, cache
from lockstep.errors import InvalidArgumentError, RefusedError, UnknownOutcomeError, UnreachableError

__all__ = ["Cache", "Entry", "RedisSettings", "Version", "Written"]

# How long a write is tried, in seconds: the cluster remembers its identity for a minute.
_MAX_LIMIT = 45.0


class Version(NamedTuple):
    """Orders the values that a key has had."""

    term: int
    grant: int
    sequence: int


@dataclass(frozen=True)
class Entry:
    """The value of a key."""

    value: bytes
    version: Version


@dataclass(frozen=True)
class Written:
    """What became of a write. It is true if the write took effect."""

    is_written: bool
    version: Version
    """The version that the key has now."""

    def __bool__(self) -> bool:
        """Whether it took effect; otherwise its condition did not hold, or there was no value."""
        return self.is_written


class RedisSettings(TypedDict, total=False):
    """The Redis behind a namespace; docs/use/cache.md explains it. Certificates and the key are texts in PEM."""

    url: Required[str]
    password: str
    authorities: str
    client_certificate: str
    client_key: str


class Caller:
    """Makes the calls of one client, and numbers its writes."""

    def __init__(self, nodes: Nodes) -> None:
        """Choose a random id."""
        self.nodes = nodes
        self._id = secrets.randbits(64) or 1
        self._serials = count(1)
        self._limit = min(nodes.request_timeout, _MAX_LIMIT)

    async def read(self, method: Method, request: Any) -> Any:
        """Read something."""
        return await self.nodes.call(method, request, limit=self._limit)

    async def write(self, method: Method, request: Any) -> Any:
        """Write something, once."""
        request.identity.client_id = self._id
        request.identity.serial = next(self._serials)
        given_up = clock.now() + self._limit

        def on_try() -> None:
            # A node that was stopped tells by it that the write comes too late. 0 would stand for the longest.
            request.identity.patience_ms = max(1, round((given_up - clock.now()) * 1000))

        def on_doubt() -> None:
            request.identity.is_repeat = True

        try:
            return await self.nodes.call(method, request, limit=self._limit, on_try=on_try, on_doubt=on_doubt)
        except UnreachableError as error:
            if request.identity.is_repeat:
                raise UnknownOutcomeError(f"{error}; the key may have been written: read it") from None
            raise
        except RefusedError as error:
            if error.reason == "OUTCOME_FORGOTTEN" or (error.is_transient and request.identity.is_repeat):
                raise UnknownOutcomeError(str(error)) from None
            raise


class Cache:
    """The keys of one namespace. A key has 1 to 1,024 bytes, a value at most 1 MiB unless the namespace says else.

    `ttl` is how long a value lives from now on, in seconds. Without it an existing value keeps its TTL, and a new one
    gets the namespace's default; `float("inf")` is for ever. `ttl_if_new` applies only if the key has no value.
    `clear_ttl` drops the old TTL: the value gets the namespace's default, or none. A write takes one of the three.
    """

    def __init__(self, caller: Caller, namespace: str) -> None:
        """Name the namespace, which may not exist yet."""
        self._caller = caller
        self.namespace = namespace

    async def create(
        self,
        *,
        default_ttl: float = 0,
        write_policy: Literal["back", "back-local", "through"] | None = None,
        max_bytes: int = 0,
        eviction: Literal["none", "lru"] = "none",
        redis: RedisSettings | None = None,
    ) -> None:
        """Create the namespace: that is no error if it exists with the same settings.

        `default_ttl` is for values whose writer names none; 0 is for ever. docs/use/cache.md explains the write policies.
        `max_bytes` limits keys and values in each shard; 0 is no limit. A write beyond it is refused, unless
        `eviction="lru"` deletes the least recently used keys to make room. `redis` puts a Redis behind it.
        """
        if eviction not in ("none", "lru"):
            raise InvalidArgumentError(f'eviction must be "none" or "lru", not {eviction!r}')
        settings = cache.NamespaceSettings(
            write_policy="WRITE_POLICY_" + (write_policy or "unspecified").upper().replace("-", "_"),
            default_ttl_ms=millis("default_ttl", default_ttl),
            max_bytes=max_bytes,
            eviction="EVICTION_" + eviction.upper(),
            redis=redis,
        )
        request = cache.CreateNamespaceRequest(name=self.namespace, settings=settings)
        created = await self._caller.nodes.call(CACHE.CreateNamespace, request)
        if eviction == "lru" and created.namespace.settings.eviction != settings.eviction:
            message = "the node is too old to evict: upgrade the cluster, then update the namespace"
            raise RefusedError(message, reason="CLUSTER_VERSION_TOO_LOW")

    async def get(self, key: bytes | str) -> Entry | None:
        """The value of a key, with its version; None if it has none."""
        request = cache.GetRequest(namespace=self.namespace, key=_bytes(key))
        found = await self._caller.read(CACHE.Get, request)
        return Entry(found.value, _version(found)) if found.HasField("value") else None

    async def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        ttl: float | None = None,
        ttl_if_new: float | None = None,
        clear_ttl: bool = False,
        if_absent: bool = False,
        if_present: bool = False,
        if_version: Version | None = None,
        if_value: bytes | str | None = None,
    ) -> Written:
        """Give a key a value, if the condition holds; at most one of them."""
        request = cache.PutRequest(
            namespace=self.namespace,
            key=_bytes(key),
            value=_bytes(value),
            lifetime=_lifetime(ttl, ttl_if_new, clear_ttl=clear_ttl),
            condition=_condition(absent=if_absent, present=if_present, version=if_version, value=if_value),
        )
        written = await self._caller.write(CACHE.Put, request)
        return Written(written.written, _version(written))

    async def delete(
        self, key: bytes | str, *, if_version: Version | None = None, if_value: bytes | str | None = None
    ) -> Written:
        """Delete a key, if the condition holds."""
        request = cache.DeleteRequest(
            namespace=self.namespace,
            key=_bytes(key),
            condition=_condition(version=if_version, value=if_value),
        )
        deleted = await self._caller.write(CACHE.Delete, request)
        return Written(deleted.deleted, _version(deleted))

    async def increment(
        self,
        key: bytes | str,
        by: int = 1,
        *,
        ttl: float | None = None,
        ttl_if_new: float | None = None,
        clear_ttl: bool = False,
    ) -> int:
        """Add to a key that has a number in decimal digits, or none; return the sum.

        Every increment renews a `ttl`. For a window that ends, as in a rate limit, use `ttl_if_new`.
        """
        by = integer("by", by, -(1 << 63), (1 << 63) - 1)
        lifetime = _lifetime(ttl, ttl_if_new, clear_ttl=clear_ttl)
        request = cache.IncrementRequest(namespace=self.namespace, key=_bytes(key), by=by, lifetime=lifetime)
        return int((await self._caller.write(CACHE.Increment, request)).value)

    async def touch(self, key: bytes | str, ttl: float) -> Written:
        """Change how long a key lives."""
        request = cache.TouchRequest(namespace=self.namespace, key=_bytes(key), lifetime=_lifetime(ttl))
        touched = await self._caller.write(CACHE.Touch, request)
        return Written(touched.touched, _version(touched))


def _bytes(text: bytes | str) -> bytes:
    return as_bytes("a key or value", text)


def _version(answer: Any) -> Version:
    version = answer.version
    return Version(version.term, version.grant, version.sequence)


def _lifetime(ttl: float | None, ttl_if_new: float | None = None, *, clear_ttl: bool = False) -> Any:
    if (ttl is not None) + (ttl_if_new is not None) + clear_ttl > 1:
        raise InvalidArgumentError("a write takes only one of ttl, ttl_if_new and clear_ttl")
    if clear_ttl:
        return cache.Lifetime(clear_ttl=True)
    if ttl_if_new is not None:
        return cache.Lifetime(ttl_if_new_ms=millis("ttl_if_new", ttl_if_new))
    if ttl is None:
        return None
    if ttl == float("inf"):
        return cache.Lifetime(forever=True)
    return cache.Lifetime(ttl_ms=millis("ttl", ttl))


def _condition(
    *, absent: bool = False, present: bool = False, version: Version | None = None, value: bytes | str | None = None
) -> Any:
    if version is not None and not isinstance(version, Version):
        raise WrongTypeError(f"if_version must be the `version` of an entry, not {type(version).__name__}")
    given: Mapping[str, Any] = {
        "absent": absent or None,
        "present": present or None,
        "version": None if version is None else cache.Version(**version._asdict()),
        "value": None if value is None else _bytes(value),
    }
    chosen = {name: condition for name, condition in given.items() if condition is not None}
    if len(chosen) > 1:
        raise InvalidArgumentError(f"a write has one condition, not {' and '.join(chosen)}")
    return cache.Condition(**chosen) if chosen else None
