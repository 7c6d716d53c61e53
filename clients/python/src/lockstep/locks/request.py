"""A request for locks, permits, a lead or a barrier, in whichever session.

Invariant: a request that fails or is cancelled holds nothing.
"""

from collections.abc import Sequence, Set
from datetime import timedelta
from typing import Any, Self

from lockstep.arguments import as_bytes
from lockstep.connection import clock
from lockstep.connection.wire import LOCKS, lock
from lockstep.locks.grant import Grant, span_millis
from lockstep.locks.lease import RATE_MARGIN
from lockstep.locks.session import SessionCore
from lockstep.locks.view import constant
from lockstep.locks.wait import Wait

__all__ = ["Request"]


class Request:
    """What is asked for, and for how long."""

    def __init__(self, specs: list[Any], max_hold: float | timedelta | None = None, value: bytes = b"") -> None:
        """Check `max_hold` before anything is acquired."""
        self._specs = specs
        self._value = value
        self.names = {spec.name for spec in specs}
        self.shared = {spec.name for spec in specs if constant(spec, "mode") == "shared"}
        self.max_hold_ms = None if max_hold is None else span_millis("max_hold", max_hold)

    @classmethod
    def locks(
        cls, names: Sequence[str], max_hold: float | timedelta | None, *, shared: bool | Set[str] = False
    ) -> Self:
        """One or several locks."""
        for name in names:
            as_bytes("the name of a lock", name)
        read = set(names) if shared is True else shared or set()
        modes = ["LOCK_MODE_SHARED" if name in read else "LOCK_MODE_EXCLUSIVE" for name in names]
        return cls([lock.LockSpec(name=name, mode=mode) for name, mode in zip(names, modes, strict=True)], max_hold)

    @classmethod
    def permits(cls, name: str, size: int, permits: int, max_hold: float | timedelta | None) -> Self:
        """Permits of a semaphore."""
        return cls([lock.LockSpec(name=name, mode="LOCK_MODE_SEMAPHORE", permits=permits, size=size)], max_hold)

    async def acquire(
        self, session: SessionCore, timeout: float | timedelta | None, owner: str, *, is_nested: bool = False
    ) -> list[Grant]:
        """Wait for the grants. `is_nested` says that the caller holds other locks."""
        wait = Wait(timeout)
        operation = lock.AcquireOperation(locks=self._specs, owner=owner, wait=wait.to_wire(), value=self._value)
        answer = await session.acquire(operation, wait.patience(session.nodes.request_timeout), is_nested=is_nested)
        grants = [Grant(session, it.name, it.token, constant(it, "mode") == "shared") for it in answer.grants]
        if self.max_hold_ms is not None:
            ends = clock.now() + self.max_hold_ms / 1000 * (1 - RATE_MARGIN)
            try:
                for grant in grants:
                    grant.ends = ends
                    await session.call(
                        LOCKS.LimitHold, name=grant.name, token=grant.token, max_hold_ms=self.max_hold_ms
                    )
            except BaseException:
                session.give_back(answer)
                raise
        return grants
