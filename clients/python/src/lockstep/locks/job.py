"""Jobs, which run once for each period across all processes.

Invariant: the cluster says which period is due, and takes its completion only from the holder of the job's lock. So a
period that was completed is never run again, and one that was not is.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from lockstep.arguments import flag, integer, millis, text
from lockstep.connection import backoff, clock
from lockstep.connection.wire import LOCKS
from lockstep.errors import (
    InvalidArgumentError,
    LockstepError,
    RefusedError,
    SessionLostError,
    UnknownOutcomeError,
    in_doubt,
)
from lockstep.handlers import WrongHandlerError, awaitable, check_handler
from lockstep.locks.default_session import DefaultSession, OwnedOpening, is_outage
from lockstep.locks.grant import Grant, span_millis
from lockstep.locks.hold import Hold
from lockstep.locks.owner import Owner
from lockstep.locks.request import Request
from lockstep.opening import Opening
from lockstep.signals import on_shutdown

__all__ = ["Job", "Run", "log_failure", "periods_of"]

_log = logging.getLogger("lockstep")

# The cluster is asked at least this often, in seconds: its clock may be set, and timers stop during a suspend.
_LONGEST_SLEEP = 60.0
# A run that failed is tried again after so many seconds, and twice as many each time, but at most after a period.
_RETRY_PAUSE = 5.0
_LONGEST_RETRY_PAUSE = 300.0
# The cluster corrects its clock by fewer milliseconds while the nodes' clocks are right.
_CLOCK_SLACK_MS = 2_000
_EPOCH = datetime.fromtimestamp(0, UTC)


class Run(Hold):
    """One period of a job, with the job's lock. A block completes it; an exception or `release` leaves it due."""

    _REMEDY = "call `due` or `next` for each block"

    def __init__(self, grants: Sequence[Grant], begun: Any) -> None:
        """Take over the lock."""
        super().__init__(grants[0].session, grants)
        self._start_ms = begun.start_ms
        self._has_failed = False
        self._may_be_completed = False
        self.start: datetime = _EPOCH + timedelta(milliseconds=begun.start_ms)
        """When the period began, by the cluster's clock."""
        self.length: float = begun.period_ms / 1000
        """Of the period, in seconds."""
        self.skipped: int = begun.skipped
        """How many periods before it were never completed, and were too old for `catch_up`."""
        self.is_completed: bool = False
        """Whether the cluster has confirmed `complete`."""

    async def complete(self) -> None:
        """Record that the period is done, and release the lock. After an error the period may be run again."""
        try:
            while not self.is_completed:
                await self._try_to_complete()
        except RefusedError as error:
            raise (in_doubt(error, "the period may be completed") if self._may_be_completed else error) from None
        finally:
            with contextlib.suppress(LockstepError):
                await self.release()

    async def leave(self, error: BaseException | None) -> None:
        """Complete it at the end of a block, unless that failed."""
        if error is None and not self._is_released and not self._has_failed:
            await self.complete()
        await super().leave(error)

    async def _exit_block(self, error: BaseException | None) -> None:
        # The block around a nested one may catch its exception.
        self._has_failed |= error is not None
        await super()._exit_block(error)

    async def _try_to_complete(self) -> None:
        if (loss := self._loss) is not None:
            raise loss
        try:
            await self._session.call(LOCKS.CompleteRun, name=self.name, token=self.token, start_ms=self._start_ms)
            self.is_completed = True
        except LockstepError as error:
            if not is_outage(error):
                raise
            self._may_be_completed |= isinstance(error, UnknownOutcomeError)
            await asyncio.sleep(backoff.pause(1))


class Job:
    """A job. A period whose run was cut short is run again, so the work should be safe to repeat."""

    def __init__(
        self,
        session: DefaultSession,
        name: str,
        periods: Mapping[str, Any],
        *,
        start_with_next: bool,
        catch_up: int,
        max_hold: float | timedelta | None,
    ) -> None:
        """Nothing happens before a run is asked for."""
        catch_up = integer("catch_up", catch_up, 0, 2**32 - 1)
        self.name = name
        self._session = session
        self._request = Request.locks([name], max_hold)
        self._schedule = {**periods, "catch_up": catch_up, "start_with_next": flag("start_with_next", start_with_next)}
        self._failed: tuple[datetime, float] | None = None
        """The period that has failed last, and the pause after that."""

    async def due(self) -> Run | None:
        """The oldest period that is due, if any. It waits for a run of another process, which may yet fail."""
        return await self._due(self._caller())

    def next(self) -> Opening[Run]:
        """Wait until a period is due and falls to this process, however long the cluster is away."""
        owners = self._session.owners
        return OwnedOpening(owners, lambda caller: self._next(0, caller, is_waiting=caller is owners.current()))

    async def run(self, handler: Callable[[Run], Awaitable[object]], *, stop: asyncio.Event | None = None) -> None:
        """Run `handler` for each period that falls to this process, until SIGTERM or SIGINT; or until `stop` is set.

        A period is completed when its handler returns. After an exception it is logged, and tried again. A handler is
        cancelled if its lock is lost, and awaited when the job stops.
        """
        check_handler(handler, is_blocking=False)
        stopping, loop, run = stop or asyncio.Event(), asyncio.get_running_loop(), None
        signals = on_shutdown(lambda: loop.call_soon_threadsafe(stopping.set))
        with signals if stop is None else contextlib.nullcontext():
            while (run := await self._next_unless(stopping.wait, run, self._caller())) is not None:
                try:
                    async with run:
                        await awaitable(handler(run))
                except WrongHandlerError:
                    raise
                except Exception as error:
                    log_failure(run, error)

    def _caller(self) -> Owner:
        """The calling thread or task, which owns the job's lock: a deadlock with its other locks is then found."""
        return self._session.owners.current()

    async def _due(self, caller: Owner) -> Run | None:
        found = await self._poll(caller)
        return found if isinstance(found, Run) else None

    def _pause_after(self, last: Run | None) -> float:
        if last is None or last.is_completed:
            return 0
        pause = 2 * self._failed[1] if self._failed and self._failed[0] == last.start else _RETRY_PAUSE
        self._failed = (last.start, min(pause, last.length, _LONGEST_RETRY_PAUSE))
        return self._failed[1]

    async def _next_unless(
        self, stopped: Callable[[], Awaitable[object]], last: Run | None, caller: Owner
    ) -> Run | None:
        """The run after `last`; None once `stopped` has returned."""
        coming = asyncio.create_task(self._next(self._pause_after(last), caller))
        stopping, run = asyncio.ensure_future(stopped()), None
        try:
            await asyncio.wait([coming, stopping], return_when=asyncio.FIRST_COMPLETED)
            if not stopping.done():
                run = coming.result()
            return run
        finally:
            stopping.cancel()
            if run is None and not coming.cancel() and not coming.cancelled() and coming.exception() is None:
                coming.result().release_soon()

    async def _next(self, pause: float, caller: Owner, *, is_waiting: bool = True) -> Run:
        """The next run. Without `is_waiting`, another task waits for it, and `caller` can leave its blocks."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._session.closed.wait()
            if isinstance(found := await self._poll(caller, is_waiting=is_waiting), Run):
                return found
            pause = min(found, _LONGEST_SLEEP)

    async def _poll(self, caller: Owner, *, is_waiting: bool = True) -> Run | float:
        """A run, or the seconds until the next one."""
        failures = 0
        while True:
            try:
                return await self._begin(caller, is_waiting=is_waiting)
            except LockstepError as error:
                is_stale = isinstance(error, RefusedError) and error.reason == "STALE_TOKEN"
                if not (is_stale or is_outage(error) or isinstance(error, SessionLostError)):
                    raise
                if is_stale and not failures:  # outages and lost sessions are logged where they are found
                    _log.warning("job %r cannot begin a run, and keeps trying: %s", self.name, error)
            failures += 1
            await asyncio.sleep(backoff.pause(failures))

    async def _begin(self, caller: Owner, *, is_waiting: bool) -> Run | float:
        # Outside a block, the caller may have handed its run to another thread, for however long.
        grants = await self._session.acquire(
            self._request, None, caller, lambda it: is_waiting and caller.is_inside(it)
        )
        session = grants[0].session
        try:
            begun = await session.call(LOCKS.BeginRun, name=self.name, token=grants[0].token, **self._schedule)
        except BaseException:
            Hold(session, grants).release_soon()
            raise
        run, due = Run(grants, begun), clock.now() + begun.wait_ms / 1000
        if begun.wait_ms > self._schedule.get("period_ms", math.inf) + _CLOCK_SLACK_MS:
            _log.warning(
                "job %r is not due for %d s, which is more than a period: its schedule has changed, or a clock was "
                "wrong. `lockstepctl lock forget` starts it anew",
                self.name,
                begun.wait_ms // 1000,
            )
        if begun.wait_ms or not run.is_held:
            with contextlib.suppress(UnknownOutcomeError):
                await run.release()  # raises if it was lost
            return float(due - clock.now())
        if run.skipped:
            _log.warning("job %r skips %d periods that are too old for catch_up", self.name, run.skipped)
        return run


def periods_of(
    every: float | timedelta | None, offset: float | timedelta, cron: str | None, time_zone: str | None
) -> dict[str, Any]:
    """Check when a job's periods start, and return that as fields of a `BeginRunRequest`."""
    offset_ms = millis("offset", offset)
    if cron is not None and every is None and not offset_ms:
        return {"cron": text("cron", cron), "time_zone": "" if time_zone is None else text("time_zone", time_zone)}
    if every is None or cron is not None or time_zone is not None:
        raise InvalidArgumentError("a job takes either every and offset, or cron and time_zone")
    period_ms = span_millis("every", every)
    if offset_ms >= period_ms:
        raise InvalidArgumentError(f"offset must be less than every ({every}), not {offset}")
    return {"period_ms": period_ms, "offset_ms": offset_ms}


def log_failure(run: Run, error: Exception) -> None:
    """Log why a run has failed; with a traceback, unless that says nothing about the handler."""
    trace = None if isinstance(error, SessionLostError) else error
    _log.error("job %r failed for the period from %s: %s", run.name, run.start, error, exc_info=trace)
