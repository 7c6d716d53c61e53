"""The owner that `client.lock` gives to a thread or task, so that the cluster finds its deadlocks.

Invariant: mutual exclusion does not rest on it. A lock may have been handed to another thread, so such an owner never
takes an exclusive lock again.
"""

import asyncio
import contextlib
import math
import secrets
import sys
import threading
import weakref

from lockstep.errors import DeadlockError, LockTimeoutError
from lockstep.locks.grant import Grant
from lockstep.locks.lock import Lock
from lockstep.locks.request import Request
from lockstep.locks.session import SessionCore

__all__ = ["Owner", "Owners"]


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

    async def acquire(
        self, session: SessionCore, request: Request, timeout: float | None, *, waits_for_own: bool
    ) -> list[Grant]:
        """Take locks in its name. With `waits_for_own`, one that it holds is assumed to have been handed on."""
        self._forget_ended(session)
        again = [grant for grant in self._grants if grant.name in request.names]
        conflict = next((it for it in again if not (it.is_shared and it.name in request.shared)), None)
        if conflict is not None and timeout != 0 and not waits_for_own:
            raise self._deadlock(conflict)
        # A reader keeps its owner where it can, or it would queue behind a writer that waits for it.
        is_limited = any(request.max_hold_ms or grant.ends < math.inf for grant in again)
        name = self._new_name() if self._pending or conflict or is_limited else self._name
        self._pending += 1
        try:
            grants = await request.acquire(session, timeout, name, is_nested=bool(self._grants))
        except (DeadlockError, LockTimeoutError):
            raise
        except BaseException:
            self._name = self._new_name()  # the wait is still being withdrawn
            raise
        finally:
            self._pending -= 1
        self._grants += grants
        for grant in again:
            # An upgrade by another thread can overtake a request that takes a shared lock again.
            if grant.is_held and (grant.is_upgrading or not grant.is_shared):
                Lock(session, grants).release_soon()
                raise self._deadlock(grant)
        return grants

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


class Owners:
    """One owner for each thread and task. A context variable would not do, because child tasks inherit it."""

    def __init__(self) -> None:
        """Each is forgotten with its thread or task."""
        self._tasks: weakref.WeakKeyDictionary[object, Owner] = weakref.WeakKeyDictionary()
        self._thread = threading.local()

    def current(self) -> Owner:
        """That of the caller."""
        with contextlib.suppress(RuntimeError):  # no event loop runs
            if (task := asyncio.current_task()) is not None:
                return self._tasks.get(task) or self._tasks.setdefault(task, Owner("task"))
        # `threading.local` tells greenlets apart only if gevent has patched it before the client was made.
        if (module := sys.modules.get("greenlet")) and (greenlet := module.getcurrent()).parent is not None:
            return self._tasks.get(greenlet) or self._tasks.setdefault(greenlet, Owner("greenlet"))
        if not hasattr(self._thread, "owner"):
            self._thread.owner = Owner("thread")
        owner: Owner = self._thread.owner
        return owner
