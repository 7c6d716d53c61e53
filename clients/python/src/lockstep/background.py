"""The event loop behind the blocking client.

Invariant: there is one per process, in a thread of its own, and all that the blocking client does happens there. A
client does not survive a fork, because its connections do not; using it then is an error instead of a silence.
"""

import asyncio
import concurrent.futures
import contextlib
import functools
import os
import threading
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextvars import Context, copy_context
from typing import Any, Concatenate

from lockstep.connection import fork, green
from lockstep.errors import LockstepError

__all__ = ["Face", "blocking", "call_soon", "each", "is_loop_thread", "wait_for"]


def _report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log a callback's error, unless gRPC could not hand an event to a loop that has ended.

    All loops of a process share gRPC's events. So the end of a call that `asyncio.run` has cancelled may arrive here.
    """
    if "PollerCompletionQueue" not in context["message"] or str(context.get("exception")) != "Event loop is closed":
        loop.default_exception_handler(context)


class _Wakeup:
    """A wakeup of the loop, which all callbacks share that come before it runs."""

    has_run = False


class _Background:
    """The loop of this process, started when first used."""

    def __init__(self) -> None:
        self._starting = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.thread: threading.Thread | None = None
        # Bounded by the threads that wait, and by what producers let wait.
        self._callbacks: deque[tuple[Context, Callable[[], object]]] = deque()
        self._wakeup: _Wakeup | None = None

    def call_soon(self, callback: Callable[[], object]) -> None:
        loop = self._loop or self._start()
        if isinstance(loop, green.GreenLoop):
            # A signal can interrupt this loop. If that lost a shared wakeup, all later calls would hang.
            loop.call_soon_threadsafe(callback)
            return
        if green.is_patched():
            raise LockstepError("threads were monkey-patched after lockstep.connect(): patch first")
        self._callbacks.append((copy_context(), callback))
        if (wakeup := self._wakeup) is None or wakeup.has_run:
            wakeup = _Wakeup()
            loop.call_soon_threadsafe(self._run_callbacks, loop, wakeup)
            # Others rely on it only now, because an interrupt may end this thread's call at any line.
            self._wakeup = wakeup

    def _run_callbacks(self, loop: asyncio.AbstractEventLoop, wakeup: _Wakeup) -> None:
        wakeup.has_run = True
        # Later ones have their own wakeup, so a thread that keeps sending does not hold up keep-alives.
        for _ in range(len(self._callbacks)):
            context, callback = self._callbacks.popleft()
            try:
                context.run(callback)
            except Exception as error:
                loop.call_exception_handler({"message": f"Exception in callback {callback}", "exception": error})

    def _start(self) -> asyncio.AbstractEventLoop:
        with self._starting:
            if self._loop is not None:
                return self._loop
            self._loop = green.GreenLoop() if green.is_patched() else asyncio.new_event_loop()
            self._loop.set_exception_handler(_report)
            self.thread = threading.Thread(target=self._loop.run_forever, name="lockstep", daemon=True)
        # Outside the lock, which may be a real one from before a monkey patch: starting switches greenlets.
        self.thread.start()
        return self._loop


_background = _Background()


def _after_fork() -> None:
    global _background  # noqa: PLW0603 - the thread of the parent is not here
    fork.leak(_background)
    _background = _Background()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def is_loop_thread() -> bool:
    """True on the loop of the blocking client."""
    return threading.current_thread() is _background.thread


def call_soon(callback: Callable[[], object]) -> None:
    """Run a function on the loop, in the caller's context, after those that were given before."""
    _background.call_soon(callback)


class _Wait[R]:
    """A thread's wait for a task. A bare lock costs far less than a `concurrent.futures.Future` chained to the task."""

    def __init__(self, awaitable: Awaitable[R]) -> None:
        self._awaitable = awaitable
        self.task: asyncio.Future[R] | None = None
        self.running = threading.Lock()
        self.running.acquire()

    def start(self) -> None:
        self.task = asyncio.ensure_future(self._awaitable)
        self.task.add_done_callback(self._ended)

    def cancel(self) -> None:
        if self.task is not None:
            self.task.cancel()

    def result(self) -> R:
        if self.task is None or self.task.cancelled():
            raise concurrent.futures.CancelledError
        return self.task.result()

    def _ended(self, _: object) -> None:
        self.running.release()


def wait_for[R](awaitable: Awaitable[R]) -> R:
    """Wait for something that happens on the loop. If the wait is interrupted, it is cancelled."""
    if is_loop_thread():
        raise RuntimeError("the blocking client cannot be called from the callback of one of its futures")
    wait = _Wait(awaitable)
    try:
        call_soon(wait.start)
        wait.running.acquire()
    except BaseException:
        call_soon(wait.cancel)
        raise
    return wait.result()


def each[R](items: AsyncIterator[R]) -> Iterator[R]:
    """Wait for one item after another."""
    with contextlib.suppress(StopAsyncIteration):
        while True:
            yield wait_for(anext(items))


class Face[A]:
    """The blocking face of something that lives on the loop."""

    def __init__(self, inner: A) -> None:
        """Remember in which process that is."""
        self._inner = inner
        self._process = os.getpid()

    @property
    def _is_inherited(self) -> bool:
        return self._process != os.getpid()

    @property
    def inner(self) -> A:
        """What is behind the face."""
        if self._is_inherited:
            raise RuntimeError(fork.FORKED)
        return self._inner


def blocking[A, **P, R](method: Callable[Concatenate[A, P], Awaitable[R]]) -> Callable[Concatenate[Face[A], P], R]:
    """Turn a method that is awaited into one that blocks."""

    @functools.wraps(method)
    def call(face: Face[A], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return wait_for(method(face.inner, *args, **kwargs))

    return call
