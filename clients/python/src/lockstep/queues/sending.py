"""A message that a thread gives to a producer without waiting: the blocking client's `send`.

Invariant: such messages reach the producer in their order, and before a `flush` that follows them.
"""

import asyncio
import itertools
import threading
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError

from lockstep.background import call_soon
from lockstep.queues.message import Message
from lockstep.queues.outbox import Published
from lockstep.queues.producer import Producer

__all__ = ["SendWindow", "Sending"]


class SendWindow:
    """Bounds the messages without an answer. Unlike a semaphore of `threading`, it takes no lock unless it is full."""

    def __init__(self, size: int) -> None:
        """Admit so many."""
        self._tickets = itertools.count()
        self._end = size
        """The first ticket that has to wait. Only the loop changes it."""
        self._moved = threading.Condition()
        self._waiting = 0

    def acquire(self) -> None:
        """Wait until one more message fits."""
        if (ticket := next(self._tickets)) < self._end:
            return
        try:
            with self._moved:
                self._waiting += 1
                try:
                    self._moved.wait_for(lambda: ticket < self._end)
                finally:
                    self._waiting -= 1
        except BaseException:
            # An interrupted sender has no message that would give its ticket back.
            call_soon(self.release)
            raise

    def release(self) -> None:
        """Count an answer. This runs on the loop."""
        self._end += 1
        if self._waiting:
            with self._moved:
                self._moved.notify_all()


class Sending(Future[Published]):
    """Resolves when the message is stored. Only one that has to wait for room gets a task, which is costly."""

    def __init__(self, on_end: Callable[[], None]) -> None:
        """`on_end` is called on the loop, before it resolves."""
        super().__init__()
        self._on_end = on_end
        self._awaited: asyncio.Future[Published] | None = None

    def start(self, producer: Producer, message: Message | bytes) -> None:
        """Give the message to the producer. This runs on the loop."""
        awaited: asyncio.Future[Published]
        if self.cancelled():
            awaited = asyncio.get_running_loop().create_future()
            awaited.cancel()
        else:
            awaited = producer._send_unawaited(message)
        self._awaited = awaited
        awaited.add_done_callback(self._ended)

    def cancel(self) -> bool:
        """Stop waiting. The message is sent nevertheless, unless the producer has not taken it yet."""
        is_cancelled = super().cancel()
        if is_cancelled:
            call_soon(self._withdraw)
        return is_cancelled

    def _withdraw(self) -> None:
        if self._awaited is not None:
            self._awaited.cancel()

    def _ended(self, awaited: asyncio.Future[Published]) -> None:
        self._awaited = None
        self._on_end()
        if awaited.cancelled():
            super().cancel()
            self.set_running_or_notify_cancel()
            return
        try:
            if (error := awaited.exception()) is None:
                self.set_result(awaited.result())
            else:
                self.set_exception(error)
        except InvalidStateError:  # cancelled meanwhile
            self.set_running_or_notify_cancel()
