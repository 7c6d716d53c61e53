"""Stopping workers at SIGTERM or SIGINT.

Invariant: the first signal stops all workers of the process. A second one does what it did before, and so ends a
hanging drain. Nothing here takes a lock, which the signal might interrupt.
"""

import contextlib
import logging
import os
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from types import FrameType
from typing import Any

from lockstep.connection import green

__all__ = ["on_shutdown"]

_log = logging.getLogger("lockstep")


@dataclass(eq=False)
class _Listener:
    stop: Callable[[], object]
    is_main: bool
    is_stopped: bool = False


_listeners: list[_Listener] = []
_replaced: dict[signal.Signals, Any] = {}

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_listeners.clear)


@contextlib.contextmanager
def on_shutdown(stop: Callable[[], object]) -> Iterator[None]:
    """Call `stop` at the first signal. Python handles signals only while the main thread is in such a block too."""
    listener = _Listener(stop, green.is_main_thread())
    _listeners.append(listener)
    try:
        if any(other.is_stopped for other in list(_listeners)):
            stop()
        elif listener.is_main:
            _install()
        elif not _replaced:
            _log.warning("SIGTERM drains this thread's worker only if the main thread runs one too: or pass stop=")
        yield
    finally:
        with contextlib.suppress(ValueError):  # after a fork
            _listeners.remove(listener)
        if listener.is_main and not any(other.is_main for other in list(_listeners)):
            _restore()


def _install() -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        # None is a handler that was not installed from Python, and could not be restored.
        if (handler := signal.getsignal(number)) not in (signal.SIG_IGN, None, _handle):
            _replaced[number] = handler
            signal.signal(number, _handle)


def _restore() -> None:
    while _replaced:
        signal.signal(*_replaced.popitem())


def _handle(_number: int, _frame: FrameType | None) -> None:
    for listener in list(_listeners):
        listener.is_stopped = True
        listener.stop()
    _restore()
