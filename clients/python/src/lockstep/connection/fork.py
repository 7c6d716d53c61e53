"""gRPC in a process that was forked.

gRPC's core keeps threads and sockets in global state. A fork copies that state without the threads, and gRPC's own fork
handlers do not support asyncio: no call of the child would ever be answered. So the child of a process that has
connected loads a second instance of gRPC, whose state is new.

Invariant: a child never uses or frees its parent's gRPC objects, which would write to the parent's connections.
"""

import asyncio
import ctypes
import gc
import importlib
import importlib.machinery
import logging
import os
import shutil
import sys
import threading
import weakref
from typing import Any

import grpc

from lockstep.connection import green

__all__ = ["FORKED", "grpc_for", "leak"]

FORKED = "this client was made before a fork: connect again in each process"

_log = logging.getLogger("lockstep")

_CORE = "grpc._cython.cygrpc"
_CORE_FILE = str(sys.modules[_CORE].__file__)
_MFD_CLOEXEC = 1


class _Process:
    """What this process has of gRPC."""

    def __init__(self, module: Any) -> None:
        self.lock = threading.Lock()
        self.module = module
        """None until another instance is loaded."""
        self.is_used = False
        self.users: weakref.WeakKeyDictionary[object, asyncio.AbstractEventLoop] = weakref.WeakKeyDictionary()


_process = _Process(grpc)


def grpc_for(user: object) -> Any:
    """The `grpc` module that works in this process, for an object that keeps channels on the running loop."""
    with _process.lock:
        if _process.module is None:
            _process.module = _load_again()
        if green.is_patched():
            green.start_poller(_process.module)
        _process.is_used = True
        _process.users[user] = asyncio.get_running_loop()
        return _process.module


def leak(inherited: object) -> None:
    """Keep something from being finalized, even when the interpreter exits."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))


class _CoreFinder:
    """Has gRPC's extension module imported from a copy: the dynamic linker loads each file only once."""

    def __init__(self, path: str) -> None:
        self._path = path

    def find_spec(self, name: str, *_: Any, **__: Any) -> importlib.machinery.ModuleSpec | None:
        if name != _CORE:
            return None
        loader = importlib.machinery.ExtensionFileLoader(name, self._path)
        return importlib.machinery.ModuleSpec(name, loader, origin=self._path)


def _load_again() -> Any:
    """Import gRPC once more, and leave `sys.modules` as it was."""
    # Not `os.memfd_create`, which portable builds of Python lack.
    libc = ctypes.CDLL(None, use_errno=True)
    if not hasattr(libc, "memfd_create"):
        _log.warning("on this system a forked process can connect only if its parent had closed all clients")
        return grpc
    # It stays open, so that the copy of a grandchild has another path.
    copy = libc.memfd_create(b"cygrpc", _MFD_CLOEXEC)
    if copy < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    with open(_CORE_FILE, "rb") as source, open(copy, "wb", closefd=False) as target:
        shutil.copyfileobj(source, target)
    finder, inherited = _CoreFinder(f"/proc/self/fd/{copy}"), _take_modules()
    sys.meta_path.insert(0, finder)
    try:
        return importlib.import_module("grpc")
    finally:
        sys.meta_path.remove(finder)
        leak(_take_modules())
        sys.modules.update(inherited)


def _take_modules() -> dict[str, Any]:
    return {name: sys.modules.pop(name) for name in list(sys.modules) if name.partition(".")[0] == "grpc"}


def _after_fork() -> None:
    global _process  # noqa: PLW0603 - its lock may be held by a thread that is not here
    parent = _process
    leak([(user, loop, asyncio.all_tasks(loop)) for user, loop in parent.users.items()])
    if parent.is_used:
        # Calls and channels that have ended may wait for the garbage collector.
        gc.freeze()
    _process = _Process(None if parent.is_used else parent.module)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
