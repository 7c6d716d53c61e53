"""The blocking client's sessions, locks, elections and jobs.

Invariant: nothing is decided here. Any thread may use any of these objects.
"""

import asyncio
import functools
import inspect
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import nullcontext
from datetime import datetime
from typing import Concatenate

from lockstep import aio
from lockstep.background import Face, blocking, call_soon, each, wait_for
from lockstep.closable import Closable, Leased
from lockstep.events import Event, Position
from lockstep.handlers import WrongHandlerError, check_finished, check_handler
from lockstep.locks.job import log_failure
from lockstep.signals import on_shutdown

__all__ = ["Candidate", "Hold", "Job", "Leadership", "Lock", "Observer", "Run", "Session", "Watch", "taking"]


# How soon a job notices a stop, in seconds. A `threading.Event` cannot be awaited.
_POLL = 0.05


def take[T: aio.Hold | None](request: Awaitable[T]) -> T:
    """Wait for a hold. It is given back if an interrupt, such as a task's time limit, comes just after the grant."""
    taken: list[T] = []

    async def keep() -> None:
        taken.append(await request)

    def give_back() -> None:
        if taken and (hold := taken.pop()) is not None:
            hold.release_soon()

    try:
        wait_for(keep())
        return taken.pop()
    except BaseException:
        call_soon(give_back)
        raise


def taking[A, **P, H: aio.Hold, F](
    method: Callable[Concatenate[A, P], Awaitable[H]], wrap: Callable[[H], F]
) -> Callable[Concatenate[Face[A], P], F]:
    """Turn a method whose hold is awaited into one that blocks, and returns it as the class `wrap`."""

    @functools.wraps(method)
    def call(face: Face[A], /, *args: P.args, **kwargs: P.kwargs) -> F:
        return wrap(take(method(face.inner, *args, **kwargs)))

    vars(call)["__signature__"] = inspect.signature(method).replace(return_annotation=wrap)
    return call


class _Held[H: aio.Hold](Leased[H]):
    """What a session holds. A `with` block gives it back, and raises `SessionLostError` if it was lost before.

    Unlike a `threading.Lock`, it is one grant: a block after its release, or in a second thread, raises `ReuseError`.
    """

    renew = blocking(aio.Hold.renew)
    wait_lost = blocking(aio.Hold.wait_lost)

    @property
    def name(self) -> str:
        """What is held; the first name if there are several."""
        return self.inner.name

    @property
    def token(self) -> int:
        """The fencing token of `name`: greater than that of every earlier grant. Send it with each write."""
        return self.inner.token

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing token of each name."""
        return self.inner.tokens

    @property
    def is_held(self) -> bool:
        """False once it is released, or somebody else may have it. It looks at the clock, so a pause is no matter."""
        return self.inner.is_held

    def release(self) -> None:
        """Give it back. That goes on in the background if no answer comes in time."""
        wait_for(self.inner.release())


class Hold(_Held[aio.Hold]):
    """Permits of a semaphore."""


class Lock(_Held[aio.Lock]):
    """One or several locks, each shared or exclusive."""

    upgrade = blocking(aio.Lock.upgrade)
    downgrade = blocking(aio.Lock.downgrade)

    @property
    def is_shared(self) -> bool:
        """Whether others may hold `name` too."""
        return self.inner.is_shared

    def split(self) -> list[Lock]:
        """One lock for each name, to release or convert separately. They take the place of this one."""

        async def on_the_loop() -> list[aio.Lock]:
            return self.inner.split()

        return [Lock(one) for one in wait_for(on_the_loop())]


class Leadership(_Held[aio.Leadership]):
    """The lead of an election."""

    proclaim = blocking(aio.Leadership.proclaim)


class Session(Closable[aio.Session]):
    """An open session; see `lockstep.aio.Session` for the options of its requests."""

    lock = taking(aio.Session.lock, Lock)
    semaphore = taking(aio.Session.semaphore, Hold)
    lead = taking(aio.Session.lead, Leadership)
    barrier = blocking(aio.Session.barrier)
    wait_lost = blocking(aio.Session.wait_lost)

    @property
    def id(self) -> str:
        """Its id, as `lockstepctl session ls` shows it."""
        return self.inner.id

    @property
    def is_alive(self) -> bool:
        """False once somebody else may have what it held."""
        return self.inner.is_alive


class Watch(Closable[aio.Watch]):
    """The holders of locks, and then every change of them: iterate over it."""

    @property
    def positions(self) -> list[Position]:
        """How far you have read: another watch can go on `after` these."""
        return self.inner.positions

    def __iter__(self) -> Iterator[Event]:
        """Take one event after another, until the watch is closed."""
        return each(self.inner)


class Observer(Closable[aio.Observer]):
    """Who leads now, and then each change of the leader or its value: iterate over it."""

    def __iter__(self) -> Iterator[aio.Leader | None]:
        """Take one leader after another, until the observer is closed. None says that nobody leads."""
        return each(self.inner)


class Candidate(Closable[aio.Candidate]):
    """Stands in an election, and opens a new session whenever it has lost one."""

    def lead(self, value: bytes | str = b"") -> Leadership:
        """Wait to lead, however long the cluster is away. Call it again when the leadership is over."""
        return Leadership(take(self.inner.lead(value)))


class Run(_Held[aio.Run]):
    """One period of a job, with the job's lock. A block completes it; an exception or `release` leaves it due."""

    complete = blocking(aio.Run.complete)

    @property
    def start(self) -> datetime:
        """When the period began, by the cluster's clock."""
        return self.inner.start

    @property
    def length(self) -> float:
        """Of the period, in seconds."""
        return self.inner.length

    @property
    def skipped(self) -> int:
        """How many periods before it were never completed, and were too old for `catch_up`."""
        return self.inner.skipped

    @property
    def is_completed(self) -> bool:
        """Whether the cluster has confirmed `complete`."""
        return self.inner.is_completed


class Job(Face[aio.Job]):
    """A job. A period whose run was cut short is run again, so the work should be safe to repeat."""

    @property
    def name(self) -> str:
        """Its name, and that of its lock."""
        return self.inner.name

    def due(self) -> Run | None:
        """The oldest period that is due, if any. It waits for a run of another process, which may yet fail."""
        run = take(self.inner._due(self.inner._caller()))
        return None if run is None else Run(run)

    def next(self) -> Run:
        """Wait until a period is due and falls to this process, however long the cluster is away."""
        return Run(take(self.inner._next(0, self.inner._caller())))

    def run(self, handler: Callable[[Run], object], *, stop: threading.Event | None = None) -> None:
        """Run `handler` for each period that falls to this process, until SIGTERM or SIGINT; or until `stop` is set.

        A period is completed when its handler returns. After an exception it is logged, and tried again. The handler
        runs in this thread, and is finished before the job stops.
        """
        check_handler(handler, is_blocking=True)
        signalled: list[bool] = []

        async def stopped() -> None:
            while not signalled and not (stop is not None and stop.is_set()):  # noqa: ASYNC110 - see _POLL
                await asyncio.sleep(_POLL)

        run = None
        with on_shutdown(lambda: signalled.append(True)) if stop is None else nullcontext():
            while (run := take(self.inner._next_unless(stopped, run, self.inner._caller()))) is not None:
                try:
                    _perform(handler, run)
                except WrongHandlerError:
                    raise
                except Exception as error:
                    log_failure(run, error)


def _perform(handler: Callable[[Run], object], run: aio.Run) -> None:
    """Call a handler as if in a `with` block. There is none, so that the handler can begin one in any thread."""
    run._check_held()
    try:
        check_finished(handler(Run(run)))
    except BaseException as error:
        wait_for(run.leave(error))
        raise
    wait_for(run.leave(None))
