"""The lock under which a missing value is loaded, once for all processes.

Invariant: a key's lock has one holder in the cluster, and one caller of a client asks for it at a time.

The Rust client uses the same lock names, so programs in both languages share their loads.
"""

import asyncio
import contextlib
import hashlib
import weakref
from collections.abc import Awaitable, Callable

from lockstep.connection import clock
from lockstep.errors import LockTimeoutError, SessionLostError
from lockstep.locks.acquire import Session
from lockstep.locks.lock import Lock

__all__ = ["LoadLock", "Loads", "lock_name"]

# Digits of the key's SHA-256 in the name of its lock: a key may be longer than a lock name, and need not be text.
_HASH_DIGITS = 32


def lock_name(namespace: str, key: bytes) -> str:
    """The lock under which a key is loaded."""
    return f"cache-load/{namespace}/{hashlib.sha256(key).hexdigest()[:_HASH_DIGITS]}"


class Loads:
    """What the loads of a client share."""

    def __init__(self, open_session: Callable[[], Awaitable[Session]]) -> None:
        """The first miss opens a session."""
        self._open_session = open_session
        self._session: Session | None = None
        self._opening = asyncio.Lock()
        self.local_locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        """One caller per key goes to the cluster's lock; the others wait here. Bounded by the calls in progress."""

    async def session(self) -> Session:
        """A session that lives."""
        async with self._opening:
            if self._session is None or not self._session.is_alive:
                self._session = await self._open_session()
            return self._session


class LoadLock:
    """One caller's way to a key's lock. Call `release` however it went."""

    def __init__(self, loads: Loads, name: str, timeout: float | None) -> None:
        """Count the timeout from now."""
        self._loads = loads
        self._name = name
        self._deadline = None if timeout is None else clock.now() + timeout
        self._local: asyncio.Lock | None = None
        self._held: Lock | None = None

    @property
    def is_held(self) -> bool:
        """False if another caller may be loading."""
        return self._held is not None and self._held.is_held

    async def acquire_locally(self) -> None:
        """Wait for the other callers of this client."""
        local = self._loads.local_locks.setdefault(self._name, asyncio.Lock())
        try:
            async with asyncio.timeout(self._left()):
                await local.acquire()
        except TimeoutError:
            raise LockTimeoutError("another caller is still loading the key", reason="WAIT_TIMEOUT") from None
        self._local = local

    async def acquire(self) -> None:
        """Wait for other processes."""
        while self._held is None:
            session = await self._loads.session()
            with contextlib.suppress(SessionLostError):
                self._held = await session.lock(self._name, timeout=self._left())

    def release(self) -> None:
        """Let the next caller go on. The cluster is told in the background."""
        if self._held is not None:
            self._held.release_soon()
        if self._local is not None:
            self._local.release()
        self._held = self._local = None

    def _left(self) -> float | None:
        return None if self._deadline is None else max(0.0, self._deadline - clock.now())
