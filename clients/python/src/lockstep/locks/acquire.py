"""What a session can ask for: locks, permits, the lead of an election, a barrier.

Invariant: a request that fails or is cancelled holds nothing.
"""

from collections.abc import Set
from datetime import timedelta
from types import TracebackType
from typing import Self

from lockstep.arguments import as_bytes, seconds
from lockstep.connection.wire import lock
from lockstep.locks.hold import Hold, Leadership
from lockstep.locks.lock import Lock
from lockstep.locks.request import Request
from lockstep.locks.session import SessionCore
from lockstep.opening import Opening

__all__ = ["Session"]


class Session:
    """An open session. It keeps itself alive, and survives lost connections and dying nodes.

    Requests share these options. `timeout` is how long to wait, in seconds: None for ever, 0 not at all; then
    `LockTimeoutError` is raised. `owner` names a thread of control, which may take again what it holds. Give all
    requests of a task that takes several locks one after another the same owner, so that deadlocks can be found.
    After `max_hold` seconds the cluster takes a hold away, in case its holder hangs.
    """

    def __init__(self, core: SessionCore) -> None:
        """Take over an open session."""
        self._core = core

    @property
    def id(self) -> str:
        """Its id, as `lockstepctl session ls` shows it."""
        return f"{self._core.id:016x}"

    @property
    def is_alive(self) -> bool:
        """False once somebody else may have what it held."""
        return self._core.loss is None

    def lock(
        self,
        *names: str,
        shared: bool | Set[str] = False,
        timeout: float | timedelta | None = None,
        owner: str = "",
        max_hold: float | timedelta | None = None,
    ) -> Opening[Lock]:
        """Take a lock, or several at once, all or nothing.

        A shared one excludes exclusive ones only. `shared` is for all of them, or the set of those to share.
        """
        return Opening(self._take(Lock, Request.locks(names, max_hold, shared=shared), timeout, owner))

    def semaphore(
        self,
        name: str,
        size: int,
        *,
        permits: int = 1,
        timeout: float | timedelta | None = None,
        owner: str = "",
        max_hold: float | timedelta | None = None,
    ) -> Opening[Hold]:
        """Take permits of a semaphore. All its users must name the same `size`, unless it was resized."""
        return Opening(self._take(Hold, Request.permits(name, size, permits, max_hold), timeout, owner))

    def lead(
        self, election: str, value: bytes | str = b"", *, timeout: float | timedelta | None = None, owner: str = ""
    ) -> Opening[Leadership]:
        """Wait to lead an election, and publish a value from that moment, such as an address: at most 4,096 bytes."""
        spec = lock.LockSpec(name=election, mode="LOCK_MODE_LEAD")
        data = as_bytes("value", value)
        return Opening(self._take(Leadership, Request([spec], value=data), timeout, owner))

    async def barrier(self, name: str, parties: int, *, timeout: float | timedelta | None = None) -> int:
        """Wait until so many parties have arrived; the number must be the same for everybody who uses the name.

        Return a number that all who pass together share.
        """
        spec = lock.LockSpec(name=name, mode="LOCK_MODE_BARRIER", size=parties)
        granted = await Request([spec]).acquire(self._core, timeout, "")
        return granted[0].token

    async def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        """Wait until the session is over. False if it still lives after `timeout`."""
        return await self._core.wait_lost(seconds(timeout))

    async def close(self) -> None:
        """End the session, and release everything that it holds."""
        await self._core.close()

    async def __aenter__(self) -> Self:
        """Use it for a block."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        await self.close()

    async def _take[H: Hold](self, kind: type[H], request: Request, timeout: float | timedelta | None, owner: str) -> H:
        return kind(self._core, await request.acquire(self._core, timeout, owner))
