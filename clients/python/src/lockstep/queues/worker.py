"""Running a handler on the messages of a queue.

Invariants: at most `concurrency` handlers run at a time; nothing that a handler raises ends the worker; when it stops,
what was not begun is given back at once, and what was begun is finished and settled.
"""

import asyncio
import contextlib
import inspect
import logging
import signal
import threading
from collections.abc import Awaitable, Callable, Iterator
from types import FrameType
from typing import Any

from lockstep.arguments import WrongTypeError
from lockstep.queues.consumer import Consumer
from lockstep.queues.delivery import FAILURES, Delivery

__all__ = ["check_handler", "log_failure", "on_shutdown", "work"]

_log = logging.getLogger("lockstep")


def check_handler(handler: Any, *, is_blocking: bool) -> None:
    """Refuse a handler that would fail every message, or that would have it acknowledged without running."""
    if not callable(handler):
        raise WrongTypeError(f"handler must be a function, not {type(handler).__name__}")
    if is_blocking and inspect.iscoroutinefunction(handler):
        raise WrongTypeError("the blocking client cannot await a handler: use lockstep.aio")


def log_failure(queue_name: str, delivery: Delivery) -> None:
    """Log the exception that is being handled."""
    where = (delivery.partition, delivery.sequence, queue_name, delivery.attempts + 1)
    _log.exception("message %d/%d of queue %r failed in try %d", *where)


@contextlib.contextmanager
def on_shutdown(stop: Callable[[], object]) -> Iterator[None]:
    """Call `stop` at the first SIGTERM or SIGINT. A second one does what it did before, and so ends a hanging drain.

    Only the main thread can handle signals: in another, this does nothing.
    """
    before: dict[signal.Signals, Any] = {}

    def restore() -> None:
        while before:
            signal.signal(*before.popitem())

    def handle(_number: int, _frame: FrameType | None) -> None:
        stop()
        restore()

    try:
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGTERM, signal.SIGINT):
                # None is a handler that was not installed from Python, and could not be restored.
                if (handler := signal.getsignal(number)) not in (signal.SIG_IGN, None):
                    before[number] = handler
                    signal.signal(number, handle)
        yield
    finally:
        restore()


async def work(
    queue_name: str,
    consumer: Consumer,
    handler: Callable[[Delivery], Awaitable[object]],
    concurrency: int,
    stop: asyncio.Event,
) -> None:
    """Handle messages until `stop` is set, or the consumer is refused or closed."""

    async def take_turns() -> None:
        async for delivery in consumer:
            try:
                async with delivery:
                    await _call(handler, delivery)
            except FAILURES:
                log_failure(queue_name, delivery)

    async def drain() -> None:
        await stop.wait()
        await consumer.drain()

    workers = [asyncio.create_task(take_turns()) for _ in range(concurrency)]
    tasks = [*workers, asyncio.create_task(drain())]
    try:
        await asyncio.wait(workers)
    finally:
        for task in tasks:
            task.cancel()
        ends = await asyncio.gather(*tasks, return_exceptions=True)
    for end in ends:
        if isinstance(end, Exception):
            raise end


async def _call(handler: Callable[[Delivery], Awaitable[object]], delivery: Delivery) -> None:
    try:
        await handler(delivery)
    except (asyncio.CancelledError, BaseExceptionGroup) as error:
        if isinstance(error, Exception) or ((task := asyncio.current_task()) is not None and task.cancelling()):
            raise
        # It has awaited something that was cancelled. Given back, the message would come for ever.
        raise RuntimeError(f"the handler ended with {error!r}") from error
