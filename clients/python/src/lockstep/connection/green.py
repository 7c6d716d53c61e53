"""Running under gevent or eventlet, which turn threads into greenlets.

The blocking client's event loop becomes a greenlet like any other thread, so it shares locks safely with the program.
Only gRPC's poller, which blocks in C and speaks to the loop through a socket, gets a real thread.

Invariant: while the loop waits, other greenlets do not see it as running; Django would refuse their queries.
"""

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from lockstep.errors import LockstepError

__all__ = ["GreenLoop", "is_main_thread", "is_patched", "start_poller"]


def _original(module: str, name: str) -> Any:
    """What a patch has replaced in `_thread` or `select`; None if that module is not patched."""
    if (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched(module):
        return gevent.get_original(module, name)
    if (eventlet := sys.modules.get("eventlet.patcher")) and eventlet.is_monkey_patched(module.lstrip("_")):
        return getattr(eventlet.original(module), name)
    return None


def is_patched() -> bool:
    """True if new threads are greenlets."""
    return _original("_thread", "start_new_thread") is not None


def is_main_thread() -> bool:
    """True in the main thread, or its main greenlet: under eventlet, `threading` does not recognize that one."""
    if is_patched():
        return sys.modules["greenlet"].getcurrent().parent is None and _is_in_real_main_thread()
    return threading.current_thread() is threading.main_thread()


def _is_in_real_main_thread() -> bool:
    return sys.platform != "linux" or threading.get_native_id() == os.getpid()


def start_poller(grpc: Any) -> None:
    """Start gRPC's poller in a real thread, for the life of the process."""
    core = grpc._cython.cygrpc
    if not (hasattr(core, "threading") and hasattr(core, "init_grpc_aio")):
        raise LockstepError(
            f"grpcio {grpc.__version__} cannot run on greenlets: patch with thread=False, or use threads"
        )

    def real_thread(target: Callable[[], None], **_: Any) -> SimpleNamespace:
        return SimpleNamespace(start=lambda: _original("_thread", "start_new_thread")(target, ()))

    patched, core.threading = core.threading, SimpleNamespace(**vars(core.threading) | {"Thread": real_thread})
    try:
        core.init_grpc_aio()
    finally:
        core.threading = patched


class GreenLoop(asyncio.SelectorEventLoop):
    """An event loop that shares its thread with other greenlets."""

    def __init__(self) -> None:
        """Refuse where the loop would block the others, or never get a turn."""
        if _original("select", "select") is None:
            raise LockstepError("threads are monkey-patched, but `select` is not: patch both, as patch_all() does")
        if not _is_in_real_main_thread():
            raise LockstepError(
                "with gevent or eventlet, connect in a greenlet of the main thread, not in a thread pool"
            )
        selector: Any = selectors.DefaultSelector()
        self._select, selector.select = selector.select, self._wait
        self._process = os.getpid()
        self._other: asyncio.AbstractEventLoop | None = None
        """The loop that another greenlet runs, if any: asyncio keeps only one for each real thread."""
        super().__init__(selector)

    def run_forever(self) -> None:
        """Run, even if another greenlet runs a loop too."""
        while True:
            self._other = asyncio._get_running_loop()
            asyncio._set_running_loop(None)
            try:
                return super().run_forever()
            except (KeyboardInterrupt, SystemExit) as error:
                # A signal handler raises in whichever greenlet runs. The main one needs this loop to clean up.
                asyncio._set_running_loop(self._other)
                self._hand_to_main(error)

    def _hand_to_main(self, error: BaseException) -> None:
        main = sys.modules["greenlet"].getcurrent()
        while main.parent is not None:
            main = main.parent
        threading.Thread(target=main.throw, args=[error], daemon=True).start()

    def _wait(self, timeout: float | None) -> Any:
        asyncio._set_running_loop(self._other)
        events = self._select(timeout)
        if self._process != os.getpid():
            # Unlike a thread, a greenlet survives a fork. It must not touch the parent's connections.
            threading.Event().wait()
        self._other = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        return events
