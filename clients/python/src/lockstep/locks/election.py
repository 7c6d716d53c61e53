"""Following an election, and standing in it for good.

Invariants: each reported leader did lead at some moment. A candidate has one session at a time, so it never waits for
itself.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from types import TracebackType
from typing import Self

from lockstep.connection import backoff
from lockstep.errors import LockstepError, RefusedError, SessionLostError, UnreachableError
from lockstep.events import Began, Change, Current, OtherCluster
from lockstep.locks.acquire import Session
from lockstep.locks.hold import Leadership
from lockstep.locks.watch import Watch
from lockstep.opening import Opening

__all__ = ["Candidate", "Leader", "Observer"]


@dataclass(frozen=True)
class Leader:
    """The leader of an election."""

    token: int
    """Its fencing token: greater than those of all earlier leaders."""
    value: bytes
    """What it publishes, such as its address."""


class Observer:
    """Who leads now, and then each change of the leader or its value: iterate over it. None says that nobody leads."""

    def __init__(self, watch: Watch) -> None:
        """Take over a watch of the election."""
        self._watch = watch
        self._leader: Leader | None = None
        self._is_current = False
        self._reported: tuple[Leader | None] | None = None

    def __aiter__(self) -> Self:
        """Take one leader after another, until the observer is closed."""
        return self

    async def __anext__(self) -> Leader | None:
        """Wait for news. Nothing is missed if the wait is cancelled."""
        while not self._is_current or self._reported == (self._leader,):
            match await anext(self._watch):
                case Began() | OtherCluster():
                    self._leader, self._is_current = None, False
                case Current():
                    self._is_current = True
                case Change("present" | "acquired" | "proclaimed", mode="lead", token=token, value=value):
                    self._leader = Leader(token, value)
                case Change(token=token) if self._leader and self._leader.token == token:
                    self._leader = None
        self._reported = (self._leader,)
        return self._leader

    async def close(self) -> None:
        """Stop observing."""
        await self._watch.close()

    async def __aenter__(self) -> Self:
        """Use it for a block."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        await self.close()


class Candidate:
    """Stands in an election, and opens a new session whenever it has lost one."""

    def __init__(self, election: str, open_session: Callable[[], Awaitable[Session]]) -> None:
        """Nothing happens before `lead`."""
        self._election = election
        self._open_session = open_session
        self._session: Session | None = None
        self._is_closed = False

    def lead(self, value: bytes | str = b"") -> Opening[Leadership]:
        """Wait to lead, however long the cluster is away. Call it again when the leadership is over."""
        return Opening(self._campaign(value))

    async def close(self) -> None:
        """Withdraw, or resign."""
        self._is_closed = True
        if self._session is not None:
            await self._session.close()

    async def __aenter__(self) -> Self:
        """Use it for a block."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        await self.close()

    async def _campaign(self, value: bytes | str) -> Leadership:
        failures = 0
        while not self._is_closed:
            try:
                if self._session is not None and self._session.is_alive:
                    return await self._session.lead(self._election, value)
                self._session = await self._open_session()
            except (RefusedError, SessionLostError, UnreachableError) as error:
                if isinstance(error, RefusedError) and not error.is_transient:
                    raise
                failures += 1
                await asyncio.sleep(backoff.pause(failures))
        await self.close()  # a session may have opened meanwhile
        raise LockstepError("the candidate is closed")
