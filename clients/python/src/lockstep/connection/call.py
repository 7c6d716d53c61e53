"""One call that is safe to repeat, from its first attempt to its answer or its deadline.

Invariants: a slow node is not taken for a dead one. When an attempt is overdue, the next node is asked as well, and the
first answer counts. A change fails only when all its attempts have ended, and is in doubt if one may have taken effect.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from lockstep.connection import backoff, clock
from lockstep.connection.attempts import Attempt, Attempts, Begun
from lockstep.connection.wire import Method
from lockstep.errors import LockstepError, RefusedError, UnreachableError, cluster_full, in_doubt

__all__ = ["ATTEMPTS_PER_ROUND", "Call", "CallOptions"]

# So that each node of a cluster of three is asked once if one is silent.
ATTEMPTS_PER_ROUND = 3
# The cache takes a write again only half a second after an attempt that is still open, in seconds.
_LEAST_OVERLAP = 0.6
_NOBODY = "no node is known"
# A node says these before it begins with a call.
_NOT_ADMITTED = ("ISSUER_UNREACHABLE", "LIMIT_EXCEEDED", "NOT_IN_CLUSTER", "RIGHTS_NOT_READY", "UNAUTHENTICATED")


class _Nodes(Protocol):
    def candidates(self) -> list[str]: ...

    def suspect(self, address: str) -> None: ...


@dataclass(slots=True)
class CallOptions:
    """How a call goes about its attempts. Times are seconds."""

    limit: float
    """For all attempts together."""
    first: str | None = None
    """The node to ask before all others."""
    patience: float | None = None
    """How long an attempt has before the next begins beside it: `math.inf` for one at a time; None for a share."""
    on_try: Callable[[], None] = lambda: None
    """Called before each attempt."""
    on_doubt: Callable[[], None] = lambda: None
    """Called before an attempt follows one that may be carried out without an answer, and after such a one."""
    begun: Begun | None = None
    """The first attempt, if it is already under way. The limit then counts from when it was sent."""


class Call:
    """Asks one node after another."""

    def __init__(self, nodes: _Nodes, method: Method, attempts: Attempts, options: CallOptions) -> None:
        """Count the limit from now."""
        self._nodes = nodes
        self._method = method
        self._attempts = attempts
        self._options = options
        self._begun = options.begun
        """None once it is among the attempts."""
        self._deadline = (clock.now() if options.begun is None else options.begun.sent) + options.limit
        share = max(options.limit / ATTEMPTS_PER_ROUND, 0 if method.only_reads else _LEAST_OVERLAP)
        self._patience = options.patience or share
        self._overdue = 0
        self._pause = 0.0
        self._last = _NOBODY
        self._limited: RefusedError | None = None
        """The last failure, if it came from a node that is well: another would say the same."""
        self._refusal: RefusedError | None = None
        """Why no further attempt begins."""
        self._full: UnreachableError | None = None
        """Set if the last refusal was for lack of room. A node that is silent or down does not hide that."""
        self._is_in_doubt = False

    async def run(self) -> Attempt:
        """Return the attempt that was answered."""
        answered = await self._first_answer()
        if self._method.is_administrative:
            await self._await_copies(answered)
        return answered

    async def _await_copies(self, answered: Attempt) -> None:
        """Wait until later attempts have ended or are overdue: a data shard does not check a request's id."""
        while later := [attempt.sent for attempt in self._attempts.open if attempt.sent > answered.sent]:
            if await self._attempts.next_ended(min(max(later) + self._patience, self._deadline) - clock.now()) is None:
                return

    async def _first_answer(self) -> Attempt:
        failures = 0
        while True:
            failures += 1
            self._pause = backoff.pause(failures)
            order = self._nodes.candidates()
            if failures == 1 and self._options.first is not None:
                order.sort(key=lambda address: address != self._options.first)
            for address in order:
                if self._begun is None and (self._refusal is not None or clock.now() >= self._deadline):
                    return await self._finish()
                if (answered := await self._try(address)) is not None:
                    return answered
                if self._limited is not None:
                    break
            pause = 0 if self._refusal else min(self._pause, self._deadline - clock.now())
            if (answered := await self._listen(pause)) is not None:
                return answered

    async def _try(self, address: str) -> Attempt | None:
        """Begin an attempt, and wait until one is answered, or this one has failed or is overdue."""
        attempt = self._begin(address)
        due = attempt.sent + self._patience
        answered = await self._listen(due - clock.now() if due < self._deadline else None, attempt)
        if answered is None and attempt in self._attempts.open:
            # The time that it took to connect does not count.
            answered = await self._listen(attempt.sent + self._patience - clock.now(), attempt)
        if attempt in self._attempts.open:
            self._overdue += 1
            if self._overdue % ATTEMPTS_PER_ROUND == 0:
                self._patience *= 2
        return answered

    def _begin(self, address: str) -> Attempt:
        if self._begun is not None:
            begun, self._begun = self._begun, None
            return self._attempts.adopt(begun, self._deadline - clock.now())
        if self._attempts.open:
            self._options.on_doubt()
        try:
            self._options.on_try()
        except UnreachableError as error:
            raise self._full or error from None
        return self._attempts.begin(address, self._deadline - clock.now())

    async def _listen(self, within: float | None, awaited: Attempt | None = None) -> Attempt | None:
        """Return an attempt that is answered before the time is up, and before `awaited` has failed."""
        loop = asyncio.get_running_loop()
        until = None if within is None else loop.time() + within
        while (ended := await self._attempts.next_ended(None if until is None else until - loop.time())) is not None:
            if self._accept(ended):
                return ended
            if ended is awaited:
                break
        return None

    async def _finish(self) -> Attempt:
        """Wait for the open attempts, which end with the deadline. One of them may be why another was refused."""
        while self._attempts.open:
            if (ended := await self._attempts.next_ended(None)) is not None and self._accept(ended):
                return ended
        message = f"no answer within {self._options.limit:g} s ({self._last}): does a majority of the nodes run?"
        error: LockstepError = self._refusal or self._limited or self._full or UnreachableError(message)
        raise in_doubt(error) if self._is_in_doubt and not self._method.only_reads else error

    def _accept(self, attempt: Attempt) -> bool:
        """Note how an attempt has ended. True if it was answered."""
        error = attempt.error
        if error is None:
            for other in self._attempts.open:
                if other.address != attempt.address and other.sent < attempt.sent:
                    self._nodes.suspect(other.address)
            return True
        # An attempt that the deadline has cut short says less than the refusal before it.
        is_cut_short = clock.now() >= self._deadline
        if not is_cut_short:
            self._limited = None
        if isinstance(error, UnreachableError):
            self._last = str(error)
        elif not isinstance(error, RefusedError):
            raise error
        elif error.is_transient:
            self._note_failure(attempt.address, error, is_cut_short=is_cut_short)
        elif self._method.only_reads or error.reason == "INVALID_ARGUMENT":
            raise error
        else:
            self._refusal = self._refusal or error
        return False

    def _note_failure(self, address: str, error: RefusedError, *, is_cut_short: bool) -> None:
        if error.is_in_doubt:
            self._options.on_doubt()
        self._is_in_doubt |= error.is_in_doubt or (self._method.has_steps and error.reason not in _NOT_ADMITTED)
        if error.reason:
            self._full = cluster_full(error)
        if error.reason or not is_cut_short or self._last == _NOBODY:
            self._last = f"{address}: {error}"
        if error.reason in ("LIMIT_EXCEEDED", "UNAUTHENTICATED"):
            self._limited, self._pause = error, max(self._pause, error.retry_after)
            if clock.now() + self._pause >= self._deadline:
                self._refusal = self._refusal or error
