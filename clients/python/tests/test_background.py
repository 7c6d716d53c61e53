"""The way from a thread to the blocking client's loop, and back."""

import asyncio
import concurrent.futures
import contextvars
import functools
import signal
import threading

import pytest

from lockstep.background import call_soon, wait_for


def test_each_thread_gets_its_own_results_in_its_own_context() -> None:
    caller: contextvars.ContextVar[int] = contextvars.ContextVar("caller")

    async def who(nth: int) -> tuple[int, int]:
        return caller.get(), nth

    def call(thread: int) -> list[tuple[int, int]]:
        caller.set(thread)
        return [wait_for(who(nth)) for nth in range(100)]

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert list(pool.map(call, range(8))) == [[(thread, nth) for nth in range(100)] for thread in range(8)]


def test_callbacks_keep_their_order_and_outlive_a_failure(caplog: pytest.LogCaptureFixture) -> None:
    seen: list[int] = []
    for nth in range(1_000):
        call_soon(functools.partial(seen.append, nth))
        if nth == 500:
            call_soon(lambda: 1 / 0)
    wait_for(asyncio.sleep(0))
    assert seen == list(range(1_000))
    assert "ZeroDivisionError" in caplog.text


def test_an_interrupted_wait_is_cancelled() -> None:
    class TimeLimitError(Exception):
        pass

    is_cancelled = threading.Event()

    async def interrupt() -> None:
        try:
            # Again and again: a signal just before the thread blocks does not wake it.
            while True:
                signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
                await asyncio.sleep(0.05)
        except asyncio.CancelledError:
            is_cancelled.set()
            raise

    interrupts = [TimeLimitError()]

    def handle(*_: object) -> None:
        if interrupts:
            raise interrupts.pop()

    before = signal.signal(signal.SIGUSR1, handle)
    with pytest.raises(TimeLimitError):
        wait_for(interrupt())
    assert is_cancelled.wait(60)
    signal.signal(signal.SIGUSR1, before)


def test_a_task_that_is_cancelled_on_the_loop_is_an_ordinary_error() -> None:
    async def cancelled() -> None:
        raise asyncio.CancelledError

    with pytest.raises(concurrent.futures.CancelledError):
        wait_for(cancelled())
