"""Read-through: loading a missing value once for all processes.

Invariants: a loaded value is stored only under its key's lock, and only if the key was neither written nor deleted
since the load began. A process waits for one load of another, never for a series of them. Callers of one client share a
value only if its load began after they came: an earlier one may have read what they have since changed.

The Rust client uses the same lock names, so programs in both languages share their loads.
"""

import asyncio
import contextlib
import hashlib
import logging
import weakref
from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from lockstep.arguments import as_bytes
from lockstep.caches.caller import Caller
from lockstep.caches.entry import Entry, Version, entry_of
from lockstep.caches.load_lease import LoadLease
from lockstep.connection import clock
from lockstep.connection.wire import cache
from lockstep.errors import (
    LockstepError,
    LockTimeoutError,
    RefusedError,
    SessionLostError,
    UnknownOutcomeError,
    UnreachableError,
)
from lockstep.locks.acquire import Session
from lockstep.locks.lock import Lock

__all__ = ["Load", "Loads", "lock_name"]

_log = logging.getLogger("lockstep")

# Digits of the key's SHA-256 in the name of its lock: a key may be longer than a lock name, and need not be text.
_HASH_DIGITS = 32
# In seconds. A full namespace fails every miss, and must not flood the log.
_WARNING_INTERVAL = 60.0
# Loading without the cache would hide these for good.
_MISTAKES = frozenset({"INVALID_ARGUMENT", "NAMESPACE_NOT_FOUND", "PERMISSION_DENIED"})

# The loads whose loaders this thread or task is inside of.
_enclosing: ContextVar[tuple[Load, ...]] = ContextVar("lockstep_loads", default=())


def lock_name(namespace: str, key: bytes) -> str:
    """The lock under which a key is loaded."""
    return f"cache-load/{namespace}/{hashlib.sha256(key).hexdigest()[:_HASH_DIGITS]}"


@dataclass
class _Flight:
    """The callers of one client that have missed a key."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    arrivals: int = 0
    """Numbers the callers from 0."""
    outcome: bytes | Exception | None = None
    shared_below: int = 0
    """Callers with a lower number share the outcome."""


class Loads:
    """What the loads of a client share."""

    def __init__(self, open_session: Callable[[], Awaitable[Session]]) -> None:
        """The first miss opens a session."""
        self._open_session = open_session
        self._session: Session | None = None
        self._opening = asyncio.Lock()
        self._quiet_until: dict[str, float] = {}
        self.flights: weakref.WeakValueDictionary[str, _Flight] = weakref.WeakValueDictionary()
        """One caller per key goes to the cluster's lock; the others wait here. Bounded by the calls in progress."""

    async def session(self) -> Session:
        """A session that lives."""
        async with self._opening:
            if self._session is None or not self._session.is_alive:
                self._session = await self._open_session()
            return self._session

    def warn(self, namespace: str, error: LockstepError) -> None:
        """Log that the cache was of no use, unless that was said lately."""
        now = clock.now()
        self._quiet_until = {name: until for name, until in self._quiet_until.items() if now < until}
        if namespace not in self._quiet_until:
            self._quiet_until[namespace] = now + _WARNING_INTERVAL
            _log.warning("a loaded value is not cached in namespace %r: %s", namespace, error)


class Load:
    """A miss of `get_or_load`: `wait`, then load and `store` if that gave no value, and always `end`."""

    def __init__(
        self, loads: Loads, caller: Caller, namespace: str, key: bytes, *, lifetime: Any, timeout: float | None
    ) -> None:
        """Count the timeout from now. Nothing is held yet."""
        self._loads = loads
        self._caller = caller
        self._namespace = namespace
        self._key = key
        self._name = lock_name(namespace, key)
        self._lifetime = lifetime
        self._deadline = None if timeout is None else clock.now() + timeout
        self._flight: _Flight | None = None
        """Set while it is this caller's turn."""
        self._came_before = 0
        self._lease: LoadLease | None = None
        self._is_nested = any(outer._name == self._name and outer._flight for outer in _enclosing.get())
        self.must_load = False
        """False after a `wait` without a value if another caller's loader has found nothing."""

    async def wait(self, unreadable: LockstepError | None = None, *, share_errors: bool = True) -> Entry | None:
        """Wait for another caller's value or error, or for the turn to load. `unreadable` is why the read failed."""
        if unreadable is not None:
            self._bypass(unreadable)
        if self._is_nested:
            self.must_load = True
            return None
        flight = self._loads.flights.setdefault(self._name, _Flight())
        number, flight.arrivals = flight.arrivals, flight.arrivals + 1
        try:
            async with asyncio.timeout(self._left()):
                await flight.turn.acquire()
        except TimeoutError:
            raise LockTimeoutError("another caller is still loading the key", reason="WAIT_TIMEOUT") from None
        self._flight = flight
        if number < flight.shared_below and (share_errors or not isinstance(flight.outcome, Exception)):
            if isinstance(flight.outcome, Exception):
                raise flight.outcome
            return None if flight.outcome is None else Entry(flight.outcome, Version(0, 0, 0))
        arrivals = flight.arrivals
        try:
            if unreadable is None and (entry := await self._wait_for_processes()) is not None:
                flight.outcome, flight.shared_below = entry.value, arrivals
                return entry
        except LockstepError as error:
            self._release_lease()
            self._bypass(error)
        self.must_load, self._came_before = True, flight.arrivals
        return None

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        """Enclose the loader. If it asks for its own key, the inner loader runs at once instead of waiting for it."""
        token = _enclosing.set((*_enclosing.get(), self))
        try:
            yield
        finally:
            _enclosing.reset(token)

    async def store(self, loaded: bytes | str | None) -> bytes | None:
        """Store what was loaded, if that is possible, and return the key's value."""
        value = None if loaded is None else as_bytes("what the loader returns", loaded)
        try:
            if value is not None and self._lease is not None and not await self._lease.store(value, self._lifetime):
                newer = await self._get()
                value = value if newer is None else newer.value
        except LockstepError as error:
            self._loads.warn(self._namespace, error)
        if self._flight is not None:
            self._flight.outcome, self._flight.shared_below = value, self._came_before
        return value

    async def end(self, error: BaseException | None = None) -> None:
        """Let the next caller go on. Those who waited for this caller's loader get its `error`."""
        self._release_lease()
        flight, self._flight = self._flight, None
        if flight is not None:
            if self.must_load and isinstance(error, Exception):
                flight.outcome, flight.shared_below = error, flight.arrivals
            flight.turn.release()

    async def _wait_for_processes(self) -> Entry | None:
        has_waited = False
        while (entry := await self._get()) is None:
            session = await self._loads.session()
            with contextlib.suppress(SessionLostError):
                with contextlib.suppress(LockTimeoutError):
                    return await self._take_lease(await session.lock(self._name, timeout=0))
                if has_waited:
                    return None
                # Passed on at once: if each waiter kept it for a load that fails, the last would wait for all of them.
                await (await session.lock(self._name, timeout=self._left())).release()
                has_waited = True
        return entry

    async def _take_lease(self, lock: Lock) -> Entry | None:
        self._lease = LoadLease(self._caller, self._namespace, self._key, lock)
        # A value that came and went explains one refusal. A key that keeps changing is not worth storing.
        for _ in range(2):
            if await self._lease.mark():
                return None
            if (entry := await self._get()) is not None:
                return entry
        self._release_lease()
        return None

    def _release_lease(self) -> None:
        lease, self._lease = self._lease, None
        if lease is not None:
            lease.release()

    def _bypass(self, error: LockstepError) -> None:
        """Go on without the cache, unless the error is the program's mistake or its timeout."""
        if isinstance(error, RefusedError):
            if isinstance(error, LockTimeoutError) or error.reason in _MISTAKES:
                raise error
        elif not isinstance(error, UnreachableError | UnknownOutcomeError):
            raise error
        self._loads.warn(self._namespace, error)

    async def _get(self) -> Entry | None:
        request = cache.GetRequest(namespace=self._namespace, key=self._key)
        return entry_of(await self._caller.read(request, at_own_node=False))

    def _left(self) -> float | None:
        return None if self._deadline is None else max(0.0, self._deadline - clock.now())
