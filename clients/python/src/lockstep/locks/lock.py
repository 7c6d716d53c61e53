"""Locks that are held, and can change their mode.

Invariant: while a conversion has no answer, the token is unknown, and whatever needs it waits. A conversion runs to its
end even if its caller goes, so the lock is always released under the right token.
"""

import asyncio
from collections.abc import Sequence
from datetime import timedelta
from typing import Any, Self

from lockstep.connection.wire import lock
from lockstep.errors import InvalidArgumentError
from lockstep.locks.grant import Grant
from lockstep.locks.hold import Hold
from lockstep.locks.session import SessionCore
from lockstep.locks.wait import Wait

__all__ = ["Lock"]


class Lock(Hold):
    """One or several locks, each shared or exclusive."""

    def __init__(self, session: SessionCore, grants: Sequence[Grant]) -> None:
        """Take over what was granted."""
        super().__init__(session, grants)
        self._given_up = asyncio.Event()
        self.is_shared: bool = grants[0].is_shared
        """Whether others may hold `name` too."""

    def split(self) -> list[Self]:
        """One lock for each name, to release or convert separately. They take the place of this one."""
        if len(self._grants) == 1 or self._is_released:
            return [self]
        self._is_released = True
        return [type(self)(self._session, [grant]) for grant in self._grants]

    async def upgrade(self, timeout: float | timedelta | None = None) -> int:
        """Make a shared lock exclusive, and return its new token. It stays shared until the other readers have left.

        A second reader that tries this gets `DeadlockError` at once: each would wait for the other.
        """
        wait = Wait(timeout)
        await self._settle()
        request = lock.UpgradeOperation(name=self.name, token=self.token, wait=wait.to_wire())
        return await self._convert("upgrade", request, wait.patience(self._session.nodes.request_timeout))

    async def downgrade(self) -> int:
        """Make an exclusive lock shared, without a gap for a writer. Return the token to use from now on."""
        await self._settle()
        request = lock.DowngradeOperation(name=self.name, token=self.token)
        return await self._convert("downgrade", request, self._session.nodes.request_timeout)

    async def release(self) -> None:
        """Give it back, and give up an upgrade that still waits."""
        self._given_up.set()
        await super().release()

    async def _convert(self, kind: str, request: Any, patience: float | None) -> int:
        if len(self.tokens) > 1:
            raise InvalidArgumentError(f"cannot {kind} several locks at once: call split() first")
        given_up = self._given_up = asyncio.Event()

        async def convert() -> None:
            (grant,) = self._grants
            grant.is_upgrading = kind == "upgrade"
            try:
                answer = await self._session.carry_out(kind, request, given_up)
            finally:
                grant.is_upgrading = False
            self.is_shared = grant.is_shared = kind == "downgrade"
            self.tokens[self.name] = answer.token if self.is_shared else answer.grants[0].token

        self._changing = self._session.spawn(convert())
        try:
            await self._finished([self._changing], patience)
        finally:
            given_up.set()
        return self.token
