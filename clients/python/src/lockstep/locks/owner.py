"""The owner that `client.lock` gives to a thread or task, so that the cluster finds its deadlocks.

Invariant: mutual exclusion does not rest on it. A lock may have been handed to another thread, so such an owner never
takes an exclusive lock again: it waits for the release like any other caller, and only then calls it a deadlock.
"""

import asyncio
import contextlib
import math
import secrets
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable

from lockstep.errors import DeadlockError, LockTimeoutError
from lockstep.locks.grant import Grant
from lockstep.locks.lock import Lock
from lockstep.locks.pool_call import pool_caller
from lockstep.locks.request import Request
from lockstep.locks.session import SessionCore

__all__ = ["Owner", "Owners"]

# How long a request without a timeout waits for a lock of its own thread or task, in seconds: longer than most work
# that a lock is handed on with, and short enough that a program which waits for itself does not seem to hang.
_SELF_WAIT = 30.0


class Owner:
    """What one thread or task holds. Its methods run on the client's event loop."""

    def __init__(self, kind: str) -> None:
        """`kind` begins its names."""
        self._kind = kind
        self._name = self._new_name()
        self._grants: list[Grant] = []
        self._pending = 0

    def holds_any(self, session: SessionCore) -> bool:
        """Whether it relies on a lock of this session."""
        return any(grant.is_held and grant.session is session for grant in self._grants)

    def is_inside(self, grant: Grant) -> bool:
        """Whether it is in the `with` block of a lock that no `max_hold` ends."""
        return grant.entered_by is self and grant.ends == math.inf

    async def acquire(
        self, session: SessionCore, request: Request, timeout: float | None, is_stuck: Callable[[Grant], bool]
    ) -> list[Grant]:
        """Take locks in its name. A wait for a lock of its own is a deadlock if `is_stuck` says so of that lock."""
        self._forget_ended(session)
        again = [grant for grant in self._grants if grant.name in request.names]
        # A reader keeps its owner where it can, or it would queue behind a writer that waits for it.
        is_limited = any(request.max_hold_ms or grant.ends < math.inf for grant in again)
        conflicts = [grant for grant in again if _excludes(grant, request)]
        name = self._new_name() if self._pending or conflicts or is_limited else self._name
        own = [] if timeout == 0 else list(filter(is_stuck, conflicts))
        self._pending += 1
        try:
            grants = await self._wait(
                request.acquire(session, timeout, name, is_nested=bool(self._grants)), own, timeout
            )
        except DeadlockError, LockTimeoutError:
            raise
        except BaseException:
            self._name = self._new_name()  # the wait is still being withdrawn
            raise
        finally:
            self._pending -= 1
        if not self._pending and not any(grant.state == "held" for grant in self._grants):
            self._name = name  # so that the cluster connects its next wait with this lock
        self._grants += grants
        # An upgrade by another thread can overtake a request that takes a shared lock again.
        overtaking = [grant for grant in again if grant.is_held and (grant.is_upgrading or not grant.is_shared)]
        # A lock that ends by its `max_hold` lets the request in, although nobody has released it.
        if (grant := _unreleased([*overtaking, *own])) is not None:
            Lock(session, grants).release_soon()
            raise self._deadlock(grant)
        return grants

    async def _wait(self, acquiring: Awaitable[list[Grant]], own: list[Grant], timeout: float | None) -> list[Grant]:
        """Wait for grants. It is a deadlock if the time is up and one of its `own` locks is still in the way."""
        if not own:
            return await acquiring
        limit = asyncio.timeout(None)

        def give_up() -> None:
            if timeout is None and _unreleased(own) is not None:
                limit.reschedule(0)

        timer = asyncio.get_running_loop().call_later(_SELF_WAIT, give_up)
        try:
            async with limit:
                return await acquiring
        except TimeoutError:  # also the cluster's `LockTimeoutError`
            if limit.expired() or _unreleased(own) is not None:
                raise self._deadlock(_unreleased(own) or own[0]) from None
            raise
        finally:
            timer.cancel()

    def _forget_ended(self, session: SessionCore) -> None:
        """Take a new name if the cluster may still have a hold of the old one, which could make a false victim."""
        known = [grant for grant in self._grants if grant.state != "released" and grant.session is session]
        self._grants = [grant for grant in known if grant.is_held]
        if len(self._grants) < len(known):
            self._name = self._new_name()

    def _new_name(self) -> str:
        return f"{self._kind}-{secrets.token_hex(8)}"

    def _deadlock(self, grant: Grant) -> DeadlockError:
        remedy = 'release it first, or pass owner="" if another one will'
        return DeadlockError(f"this {self._kind} already holds {grant.name!r}: {remedy}", reason="DEADLOCK")


def _excludes(grant: Grant, request: Request) -> bool:
    return not (grant.is_shared and grant.name in request.shared)


def _unreleased(grants: list[Grant]) -> Grant | None:
    return next((grant for grant in grants if grant.state == "held"), None)


class Owners:
    """One owner for each thread and task. A context variable would not do, because child tasks inherit it."""

    def __init__(self) -> None:
        """Each is forgotten with its thread or task."""
        self._tasks: weakref.WeakKeyDictionary[object, Owner] = weakref.WeakKeyDictionary()
        self._pool_callers: weakref.WeakKeyDictionary[object, Owner] = weakref.WeakKeyDictionary()
        self._thread = threading.local()

    def current(self) -> Owner:
        """That of the caller."""
        with contextlib.suppress(RuntimeError):  # no event loop runs
            if (task := asyncio.current_task()) is not None:
                return self._tasks.get(task) or self._tasks.setdefault(task, Owner("task"))
        # `threading.local` tells greenlets apart only if gevent has patched it before the client was made.
        if (module := sys.modules.get("greenlet")) and (greenlet := module.getcurrent()).parent is not None:
            return self._tasks.get(greenlet) or self._tasks.setdefault(greenlet, Owner("greenlet"))
        # FastAPI gives the thread to other requests while a dependency holds its lock, and goes on in any thread.
        if (caller := pool_caller()) is not None:
            return self._pool_callers.get(caller) or self._pool_callers.setdefault(caller, Owner("thread"))
        if not hasattr(self._thread, "owner"):
            self._thread.owner = Owner("thread")
        owner: Owner = self._thread.owner
        return owner
