"""The session behind `client.lock`, `client.semaphore` and `client.job`.

Invariant: a wait moves on to a new session when its own is lost. What was held is lost, and never taken again silently.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from datetime import timedelta

from lockstep.connection import backoff, clock
from lockstep.errors import LockstepError, RefusedError, SessionLostError, UnreachableError
from lockstep.locks.grant import Grant
from lockstep.locks.hold import Hold
from lockstep.locks.lock import Lock
from lockstep.locks.owner import Owner, Owners
from lockstep.locks.request import Request
from lockstep.locks.session import SessionCore
from lockstep.locks.wait import Wait
from lockstep.opening import Opening

__all__ = ["DefaultSession", "OwnedOpening", "is_outage"]

_log = logging.getLogger("lockstep")


def is_outage(error: BaseException) -> bool:
    """Whether a request ran out of time while the cluster was away or busy."""
    return isinstance(error, UnreachableError) or (isinstance(error, RefusedError) and error.is_transient)


class DefaultSession:
    """Opens a session at first use, and another whenever that is lost."""

    def __init__(self, open_session: Callable[[], Awaitable[SessionCore]]) -> None:
        """Nothing is opened yet."""
        self._open_session = open_session
        self._session: SessionCore | None = None
        self._opening: asyncio.Task[SessionCore | Exception] | None = None
        self._has_warned = False
        self.owners = Owners()
        self.closed = asyncio.Event()

    def lock(self, request: Request, timeout: float | timedelta | None, owner: str | None) -> Opening[Lock]:
        """Take locks; without an `owner`, as the thread or task that calls this."""

        async def take(who: Owner | str) -> Lock:
            grants = await self.acquire(request, timeout, who)
            return Lock(grants[0].session, grants)

        return OwnedOpening(self.owners, take) if owner is None else Opening(take(owner))

    async def semaphore(self, request: Request, timeout: float | timedelta | None, owner: str) -> Hold:
        """Take permits."""
        grants = await self.acquire(request, timeout, owner)
        return Hold(grants[0].session, grants)

    async def acquire(
        self,
        request: Request,
        timeout: float | timedelta | None,
        owner: Owner | str,
        is_stuck: Callable[[Grant], bool] = lambda _: True,
    ) -> list[Grant]:
        """Wait for grants; see `Owner.acquire`."""
        if isinstance(owner, str):
            return await self._retry(lambda session, left: request.acquire(session, left, owner), timeout)
        grants = await self._retry(
            lambda session, left: owner.acquire(session, request, left, is_stuck), timeout, owner
        )
        for grant in grants:
            grant.current_owner = self.owners.current
        return grants

    async def _retry[T](
        self,
        take: Callable[[SessionCore, float | None], Awaitable[T]],
        timeout: float | timedelta | None,
        caller: Owner | None = None,
    ) -> T:
        """Call `take` with one session after another and the time that is left, for as long as they are lost."""
        limit = Wait(timeout).patience(0)
        deadline, failures = math.inf if limit is None else clock.now() + limit, 0
        while True:
            failures += 1
            session = await self._current()
            if isinstance(session, Exception):
                if not is_outage(session) or clock.now() >= deadline:
                    raise session
            else:
                try:
                    return await take(session, None if limit is None else max(0, deadline - clock.now()))
                except SessionLostError:
                    # The caller must not go on as if it still held its other locks. Otherwise a session that turns out
                    # to be over is replaced at least once, even without time to wait.
                    if (caller and caller.holds_any(session)) or (clock.now() >= deadline and failures > 1):
                        raise
            await asyncio.sleep(backoff.pause(failures))

    async def close(self) -> None:
        """Release what it holds, and end its waits."""
        self.closed.set()
        if self._opening is not None:
            self._opening.cancel()
        if self._session is not None:
            await self._session.close()

    async def _current(self) -> SessionCore | Exception:
        """A session, or why there is none. All who wait for one attempt share its result."""
        if not self.closed.is_set():
            if self._session is not None and self._session.loss is None:
                return self._session
            if self._opening is None or self._opening.done():
                self._opening = asyncio.create_task(self._open())
            opening = self._opening
            await asyncio.wait([opening])
            if not opening.cancelled():
                return opening.result()
        return LockstepError("the client is closed")

    async def _open(self) -> SessionCore | Exception:
        try:
            self._session = await self._open_session()
        except Exception as error:
            # The connection logs outages, but not a node that is well and refuses.
            if isinstance(error, RefusedError) and error.reason == "LIMIT_EXCEEDED" and not self._has_warned:
                self._has_warned = True
                _log.warning("cannot open a session: %s", error)
            return error
        if self._has_warned:
            self._has_warned = False
            _log.info("a session is open again")
        return self._session


class OwnedOpening[H: Hold](Opening[H]):
    """Belongs to the task that enters it, or else to the one that made it: `wait_for` awaits it in another."""

    def __init__(self, owners: Owners, take: Callable[[Owner], Awaitable[H]]) -> None:
        """Nothing happens before it is awaited or entered."""
        self._owners = owners
        self._caller = owners.current()

        async def opening() -> H:
            return await take(self._caller)

        super().__init__(opening())

    async def __aenter__(self) -> H:
        """Take it as the current task."""
        self._caller = self._owners.current()
        return await super().__aenter__()
