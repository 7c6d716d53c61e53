"""The way from a thread to the blocking client's loop, and back."""

import asyncio
import concurrent.futures
import contextvars
import functools
import signal
import socket
import threading

import grpc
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


def test_the_end_of_a_call_whose_loop_has_closed_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    has_arrived = threading.Event()

    class Loop(asyncio.SelectorEventLoop):
        def call_soon_threadsafe(self, *arguments: object, **options: object) -> asyncio.Handle:
            if self.is_closed():
                has_arrived.set()
            return super().call_soon_threadsafe(*arguments, **options)

    async def connect(address: str) -> grpc.aio.Channel:
        return grpc.aio.insecure_channel(address)

    async def abandon(address: str) -> grpc.aio.Channel:
        channel = await connect(address)
        while (state := channel.get_state(try_to_connect=True)) is not grpc.ChannelConnectivity.CONNECTING:
            await channel.wait_for_state_change(state)
        change = asyncio.create_task(channel.wait_for_state_change(state))
        await asyncio.sleep(0)
        change.cancel()
        return channel

    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        # With it, the background loop reads gRPC's events.
        own = wait_for(connect(address))
        abandoned = asyncio.run(abandon(address), loop_factory=Loop)
    assert has_arrived.wait(60), abandoned
    wait_for(own.close())
    assert not caplog.records
