"""The attempts at one request that are under way side by side.

Invariant: an attempt ends by itself, or when its request is over; never because another one begins.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Self

import grpc

from lockstep.connection import clock
from lockstep.errors import RefusedError

__all__ = ["Ask", "Attempt", "Attempts", "Begun"]

# Asks the node of an address within so many seconds, and calls its last argument just before it sends.
Ask = Callable[[str, float, Callable[[], None]], Awaitable[Any]]


@dataclass(eq=False)
class Attempt:
    """One request to one node."""

    address: str
    sent: float
    """When it was sent, by `clock.now`; when it began, while there is no connection."""
    answer: Any = None
    error: Exception | None = None


@dataclass(frozen=True)
class Begun:
    """An attempt that was made in another way than by `Ask`."""

    address: str
    sent: float
    outcome: Callable[[float], Awaitable[Any]]
    """Waits for its answer for so many seconds, and raises what `Ask` would."""


class Attempts:
    """A `with` block cancels those that are still open at its end."""

    def __init__(self, ask: Ask) -> None:
        """Begin with none."""
        self._ask = ask
        self.open: dict[Attempt, asyncio.Task[None]] = {}
        """Those that `next_ended` has not returned yet, the oldest first."""
        self._ended: asyncio.Queue[Attempt] = asyncio.Queue()  # bounded by the open ones
        self.has_sent = False
        """True once an attempt that `begin` made has had a connection."""

    def __enter__(self) -> Self:
        """Use it for one request."""
        return self

    def __exit__(self, *_: object) -> None:
        """Cancel the open ones."""
        for task in self.open.values():
            task.cancel()

    def begin(self, address: str, limit: float) -> Attempt:
        """Ask one more node, which has `limit` seconds."""
        attempt = Attempt(address, clock.now())
        self.open[attempt] = asyncio.create_task(self._run(attempt, self._ask, limit))
        return attempt

    def adopt(self, begun: Begun, limit: float) -> Attempt:
        """Take over an attempt that is under way, and has `limit` seconds left."""
        attempt = Attempt(begun.address, begun.sent)
        self.open[attempt] = asyncio.create_task(self._run(attempt, lambda _, left, __: begun.outcome(left), limit))
        return attempt

    async def next_ended(self, within: float | None) -> Attempt | None:
        """Wait for an attempt to end. None if none does in time."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within):
                attempt = await self._ended.get()
            del self.open[attempt]
            return attempt
        return None

    async def _run(self, attempt: Attempt, ask: Ask, limit: float) -> None:
        def on_send() -> None:
            attempt.sent, self.has_sent = clock.now(), True

        try:
            attempt.answer = await ask(attempt.address, limit, on_send)
        except Exception as error:
            attempt.error = error
        except BaseException as error:
            # Such as Ctrl-C, which reaches whichever task runs. It must not look like an answer.
            attempt.error = RefusedError(f"the request was interrupted by {error!r}", code=grpc.StatusCode.CANCELLED)
            raise
        finally:
            self._ended.put_nowait(attempt)
