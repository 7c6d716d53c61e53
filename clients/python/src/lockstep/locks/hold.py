"""What a session holds: locks, permits of a semaphore, the lead of an election.

Invariants: it is released once: by `release`, at the end of its `async with` block, or with its session. A block begins
only while it is held.
"""

import asyncio
import contextlib
import logging
import math
import os
import sys
from collections.abc import Sequence
from datetime import timedelta
from types import TracebackType
from typing import Any, Self

from lockstep.arguments import as_bytes, seconds
from lockstep.blocks import Blocks
from lockstep.connection import clock
from lockstep.connection.wire import lock
from lockstep.errors import LockstepError, RefusedError, SessionLostError, UnknownOutcomeError
from lockstep.locks.grant import Grant
from lockstep.locks.session import SessionCore

__all__ = ["Hold", "Leadership"]

_log = logging.getLogger("lockstep")


class Hold:
    """One or several locks, or permits of a semaphore.

    Send `token` with each write, so that the resource behind the lock can refuse a holder that was replaced without
    knowing it. An `async with` block is cancelled at its next `await` if the hold is lost, and ends with
    `SessionLostError`; after its `max_hold`, with a `RefusedError` whose reason is `STALE_TOKEN`.

    Unlike a `threading.Lock`, it is one grant, and guards one block: a second block raises `ReuseError`.
    """

    _REMEDY = "call `client.lock` or `client.semaphore` for each block"

    def __init__(self, session: SessionCore, grants: Sequence[Grant]) -> None:
        """Take over what was granted."""
        self._session = session
        self._grants = grants
        self._ends = grants[0].ends
        self._process = os.getpid()
        self._is_released = False
        self._is_stale = False
        self._blocks = Blocks(repr(grants[0].name), self._REMEDY)
        self._block = asyncio.timeout(None)
        self._changing: asyncio.Task[Any] | None = None
        """The last change of its mode or value."""
        self.tokens: dict[str, int] = {grant.name: grant.token for grant in grants}
        """The fencing token of each name."""

    def __del__(self) -> None:
        """Warn, but do not release: the program may still be at the work that the lock protects."""
        if sys is not None and not sys.is_finalizing() and self._process == os.getpid() and self.is_held:
            names = ", ".join(map(repr, self.tokens))
            _log.warning("%s was dropped without release(), and stays held until its session ends: use `with`", names)

    @property
    def name(self) -> str:
        """What is held; the first name if there are several."""
        return next(iter(self.tokens))

    @property
    def token(self) -> int:
        """The fencing token of `name`: greater than that of every earlier grant."""
        return self.tokens[self.name]

    @property
    def is_held(self) -> bool:
        """False once it is released, or somebody else may have it. It looks at the clock, so a pause is no matter."""
        return not self._is_released and not self._is_stale and self._loss is None

    @property
    def _loss(self) -> LockstepError | None:
        return self._session.loss or self._expiry

    @property
    def _expiry(self) -> RefusedError | None:
        if clock.now() < self._ends:
            return None
        return RefusedError(f"{self.name!r} was held for longer than its max_hold", reason="STALE_TOKEN")

    async def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        """Wait until it is lost, because its session or its `max_hold` is over. False if not within `timeout`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds(timeout)):
                while self._loss is None:
                    await self._session.wait_lost(None if self._ends == math.inf else self._ends - clock.now())
        return self._loss is not None

    async def renew(self) -> None:
        """Confirm with the cluster that it is held under its token; raise an error if it is not."""
        await self._settle()
        if (loss := self._loss) is not None:
            raise loss
        renewals = [lock.RenewOperation(name=name, token=token) for name, token in self.tokens.items()]
        started = [self._session.start("renew", renewal) for renewal in renewals]
        await self._finished(started, self._session.nodes.request_timeout)

    async def release(self) -> None:
        """Give it back. That goes on in the background if no answer comes in time."""
        expiry = self._expiry
        if started := self.release_soon():
            with contextlib.suppress(LockstepError) if expiry else contextlib.nullcontext():
                await self._finished(started, self._session.nodes.request_timeout)
            if expiry:
                raise expiry

    def release_soon(self) -> list[asyncio.Task[None]]:
        """Begin to give it back, and return what does that in the background."""
        if self._is_released:
            return []
        self._is_released = True
        if self._block in self._session.blocks and self._loss is None and not self._block.expired():
            self._block.reschedule(None)  # the rest of the block is not bound by `max_hold`
        for grant in self._grants:
            grant.state = "releasing"
        return [self._session.spawn(self._release(grant)) for grant in self._grants]

    async def __aenter__(self) -> Self:
        """Hold it for a block."""
        self._enter_block(may_nest=False)
        await self._block.__aenter__()
        if self._ends < math.inf:
            self._block.reschedule(asyncio.get_running_loop().time() + self._ends - clock.now())
        self._session.blocks.add(self._block)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Give it back, or say that it was lost."""
        self._session.blocks.discard(self._block)
        try:
            await self._block.__aexit__(kind, error, trace)
        except TimeoutError:
            # The loop's timer may be a little ahead of the clock, and a cancelled block must not look complete.
            if self._loss is None:
                self._ends = clock.now()
            error = None
        await self._exit_block(error)

    async def leave(self, error: BaseException | None) -> None:
        """Give it back at the end of a block."""
        if self._is_released:
            return
        if (loss := self._session.loss) is not None:
            if error is None:
                raise SessionLostError(f"{self.name!r} was lost before its block ended: {loss}") from None
            return
        is_excused = error is not None and self._expiry is not None
        try:
            await self.release()
        except RefusedError:
            if not is_excused:
                raise
        except UnknownOutcomeError:
            pass  # it goes on in the background

    def _check_held(self) -> None:
        if self._is_released:
            raise self._blocks.released()
        if (loss := self._loss) is not None:
            raise loss
        if self._is_stale:
            raise RefusedError(f"{self.name!r} is no longer held under its token", reason="STALE_TOKEN")

    def _enter_block(self, *, may_nest: bool) -> None:
        """Begin a block, in any thread."""
        self._check_held()
        self._blocks.enter(may_nest=may_nest)
        for grant in self._grants:
            grant.entered_by = grant.current_owner and grant.current_owner()

    async def _exit_block(self, error: BaseException | None) -> None:
        """End a block. A nested one keeps the hold for the rest of the block around it."""
        if self._blocks.exit():
            for grant in self._grants:
                grant.entered_by = None
            await self.leave(error)
        elif error is None and not self._is_released:
            self._check_held()

    async def _release(self, grant: Grant) -> None:
        if self._changing is not None:
            await asyncio.wait([self._changing])  # it may bring another token
        await self._session.carry_out("release", lock.ReleaseOperation(name=grant.name, token=self.tokens[grant.name]))
        grant.state = "released"

    async def _settle(self) -> None:
        """Wait until no change is under way."""
        while self._changing is not None and not self._changing.done():
            with contextlib.suppress(RefusedError):
                await self._finished([self._changing], self._session.nodes.request_timeout)

    async def _finished(self, operations: list[asyncio.Task[Any]], patience: float | None) -> None:
        """Wait for operations, which go on if nobody does any more. Raise the first error."""
        _, pending = await asyncio.wait(operations, timeout=patience)
        if pending:
            raise UnknownOutcomeError(f"no answer within {patience:g} s: it goes on in the background")
        try:
            for operation in operations:
                operation.result()
        except RefusedError as error:
            self._is_stale |= error.reason == "STALE_TOKEN"
            raise


class Leadership(Hold):
    """The lead of an election."""

    _REMEDY = "call `lead` for each block"

    async def proclaim(self, value: bytes | str) -> None:
        """Publish another value: at most 4,096 bytes."""
        data = as_bytes("value", value)
        request = lock.ProclaimOperation(name=self.name, token=self.token, value=data)
        # One after another, so that an older value never replaces a newer one.
        await self._settle()
        self._changing = self._session.start("proclaim", request)
        await self._finished([self._changing], self._session.nodes.request_timeout)
