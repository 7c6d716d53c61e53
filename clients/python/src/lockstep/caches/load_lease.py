"""The right to store a loaded value: the key's lock, and a mark on the key that any write or delete removes.

Invariant: a mark is relied on for half of the minute for which nodes remember it.
"""

import asyncio
import contextlib
import math
from typing import Any

from lockstep.caches.caller import Caller
from lockstep.caches.entry import Version, version_of
from lockstep.caches.options import condition_of
from lockstep.connection import clock
from lockstep.connection.wire import CACHE, cache
from lockstep.errors import LockstepError
from lockstep.locks.lock import Lock

__all__ = ["LoadLease"]

# In seconds. It leaves the other half of the nodes' minute to the put.
_MARK_LIFE = 30.0
# So that one renewal may fail.
_RENEWAL = 10.0


class LoadLease:
    """Renews its mark until `store` or `release`."""

    def __init__(self, caller: Caller, namespace: str, key: bytes, lock: Lock) -> None:
        """Take over the lock."""
        self._caller = caller
        self._namespace = namespace
        self._key = key
        self._lock = lock
        self._version: Version | None = None
        self._ends = math.inf
        self._writing = asyncio.Lock()
        self._renewing = asyncio.create_task(self._renew())

    async def mark(self) -> bool:
        """Set the mark, or renew it. False if the key has a value, or was written since the last mark."""
        async with self._writing:
            asked = clock.now()
            delete = cache.Delete(condition=self._unchanged(), mark_loading=True)
            result = await self._caller.write_one(self._namespace, cache.Operation(key=self._key, delete=delete))
            if result.delete.deleted:
                self._version, self._ends = version_of(result.delete), asked + _MARK_LIFE
            return bool(result.delete.deleted)

    async def store(self, value: bytes, lifetime: Any) -> bool:
        """Store a value, unless the lease is void."""
        async with self._writing:
            self._renewing.cancel()
            put = cache.PutRequest(
                namespace=self._namespace, key=self._key, value=value, lifetime=lifetime, condition=self._unchanged()
            )
            return self._is_valid() and (await self._caller.write(CACHE.Put, put)).written

    def release(self) -> None:
        """Let other processes go on. The cluster is told in the background."""
        self._renewing.cancel()
        self._lock.release_soon()

    def _unchanged(self) -> Any:
        return condition_of(absent=self._version is None, version=self._version)

    def _is_valid(self) -> bool:
        return self._lock.is_held and clock.now() < self._ends

    async def _renew(self) -> None:
        while True:
            await asyncio.sleep(_RENEWAL)
            if not self._is_valid():
                return
            if self._version is not None:
                with contextlib.suppress(LockstepError):
                    await self.mark()
