"""What a user does over one connection.

Invariant: the checker hears of each answer before anything else is awaited.
"""

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator

from lockstep import aio

from lockstep_load.record import timed
from lockstep_load.run import NAMESPACE, Run

# Names follow Zipf's law: a few are fought over, most are not.
_NAMES = range(1, 1_001)
_WEIGHTS = list(itertools.accumulate(1 / rank for rank in _NAMES))
_SHARED, _PAIRS, WRITES = 0.3, 0.02, 0.2
BYTES = 256
# In seconds. A lock is held long enough for a second holder to be seen, and waited for through several elections.
HOLD, WAIT = 0.002, 20
# Clients leave a node that dies and do not return. New visits spread them over all nodes again.
_LENGTH = (20, 60)


def some_name(run: Run) -> str:
    """A lock or a key."""
    return f"{run.name}/{run.random.choices(_NAMES, cum_weights=_WEIGHTS)[0]}"


class Visit:
    """A client, and what it has opened so far. Each operation takes the time at which it was due."""

    def __init__(self, run: Run, client: aio.Client) -> None:
        self._run = run
        self._client = client
        self._end = time.monotonic() + run.random.uniform(*_LENGTH)
        self._session: aio.Session | None = None
        self._producer: aio.Producer | None = None
        self._consuming: asyncio.Task[None] | None = None

    @property
    def is_over(self) -> bool:
        """True once the user should connect anew."""
        return time.monotonic() > self._end

    async def close(self) -> None:
        """Close all that was opened."""
        await self._client.close()
        if self._consuming is not None:
            await self._consuming

    async def lock(self, due: float) -> None:
        """Take a lock; now and then two in either order, which may deadlock."""
        random = self._run.random
        if random.random() < _PAIRS:
            first, second = random.sample([f"{self._run.name}/left", f"{self._run.name}/right"], 2)
            async with self._holding(first, due), self._holding(second, time.monotonic()):
                await asyncio.sleep(HOLD)
        else:
            async with self._holding(some_name(self._run), due, shared=random.random() < _SHARED):
                await asyncio.sleep(HOLD)

    async def queue(self, due: float) -> None:
        """Publish a message. Whoever publishes also consumes."""
        if self._producer is None:
            queue = self._client.queue(self._run.name)
            self._producer = await queue.producer()
            self._consuming = asyncio.create_task(self._run.consume(await queue.consumer()))
        number = self._run.queue.sending()
        with timed("queue.publish", due):
            await self._producer.publish(f"{number} {due}".ljust(BYTES))
        self._run.queue.confirmed(number)

    async def cache(self, due: float) -> None:
        """Read or write a key."""
        cache, checker, key = self._client.cache(NAMESPACE), self._run.cache, some_name(self._run)
        floor = checker.floor(key)
        if self._run.random.random() < WRITES:
            value = self._run.random.randbytes(BYTES)
            with timed("cache.put", due):
                written = await cache.put(key, value)
            checker.written(key, floor, aio.Entry(value, written.version))
        else:
            with timed("cache.get", due):
                entry = await cache.get(key)
            checker.read(key, floor, entry)

    @contextlib.asynccontextmanager
    async def _holding(self, name: str, due: float, *, shared: bool = False) -> AsyncIterator[None]:
        with timed("lock.acquire", due):
            if self._session is None or not self._session.is_alive:
                self._session = await self._client.session()
            hold = await self._session.lock(name, shared=shared, timeout=WAIT, owner="user")
        self._run.locks.granted(hold, shared=shared)
        try:
            yield
        finally:
            with timed("lock.release"):
                await hold.release()
