"""The event loop behind the blocking client.

Invariant: there is one per process, in a thread of its own, and all that the blocking client does happens there. A
client does not survive a fork, because its connections do not; using it then is an error instead of a silence.
"""

import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import Future
from typing import Concatenate, Generic, ParamSpec, TypeVar

from lockstep.connection import fork, green
from lockstep.errors import LockstepError

__all__ = ["Face", "begin", "blocking", "each", "is_loop_thread", "wait_for"]

# Covariant, because the face of a lock is also that of a hold, whose methods it inherits.
A = TypeVar("A", covariant=True)  # noqa: PLC0105 - released signatures show this name
P = ParamSpec("P")
R = TypeVar("R")


class _Background:
    """The loop of this process, started when first used."""

    def __init__(self) -> None:
        self._starting = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.thread: threading.Thread | None = None

    def loop(self) -> asyncio.AbstractEventLoop:
        with self._starting:
            if self._loop is not None:
                if green.is_patched() and not isinstance(self._loop, green.GreenLoop):
                    raise LockstepError("threads were monkey-patched after lockstep.connect(): patch first")
                return self._loop
            self._loop = green.GreenLoop() if green.is_patched() else asyncio.new_event_loop()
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


def begin(awaitable: Awaitable[R]) -> Future[R]:
    """Have something happen on the loop."""

    async def await_it() -> R:
        return await awaitable

    return asyncio.run_coroutine_threadsafe(await_it(), _background.loop())


def wait_for(awaitable: Awaitable[R]) -> R:
    """Wait for something that happens on the loop. If the wait is interrupted, it is cancelled."""
    if is_loop_thread():
        raise RuntimeError("the blocking client cannot be called from the callback of one of its futures")
    future = begin(awaitable)
    try:
        return future.result()
    except BaseException:
        future.cancel()
        raise


def each(items: AsyncIterator[R]) -> Iterator[R]:
    """Wait for one item after another."""
    with contextlib.suppress(StopAsyncIteration):
        while True:
            yield wait_for(anext(items))


class Face(Generic[A]):
    """The blocking face of something that lives on the loop."""

    def __init__(self, inner: A) -> None:
        """Remember in which process that is."""
        self._inner = inner
        self._process = os.getpid()

    @property
    def _is_inherited(self) -> bool:
        return self._process != os.getpid()

    @property
    def inner(self) -> "A":  # unquoted, the signature would read `+A`
        """What is behind the face."""
        if self._is_inherited:
            raise RuntimeError(fork.FORKED)
        return self._inner


def blocking(method: Callable[Concatenate[A, P], Awaitable[R]]) -> Callable[Concatenate[Face[A], P], R]:
    """Turn a method that is awaited into one that blocks."""

    @functools.wraps(method)
    def call(face: Face[A], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return wait_for(method(face.inner, *args, **kwargs))

    return call
