"""Tells which task a thread of AnyIO's pool works for. FastAPI runs the steps of one request in different threads.

Invariants: a call keeps its identity to its end. Calls share one only if the same task makes them, one after another.
"""

import sys
import threading
import weakref
from contextvars import ContextVar
from typing import Any

__all__ = ["pool_caller"]


class _Anonymous:
    """The identity of a call that cannot count as its task's."""


# AnyIO gives each call a copy of its task's context, so a value lasts for one call. The thread tells an inherited one.
_identity: ContextVar[tuple[int, object]] = ContextVar("lockstep_pool_caller")
# For each task, the variables of the thread that last worked for it, and the id of that call's cancel scope.
_last_calls: weakref.WeakKeyDictionary[object, tuple[dict[str, Any], int]] = weakref.WeakKeyDictionary()


def pool_caller() -> object | None:
    """The task that waits for this thread, or else a stand-in for this one call. None outside the pool.

    AnyIO has no public call for it. If its attributes change, all requests of a thread count as one owner.
    """
    state = getattr(sys.modules.get("anyio._core._eventloop"), "threadlocals", None)
    if (scope := getattr(state, "current_cancel_scope", None)) is None:
        return None
    thread, identity = _identity.get((0, None))
    if thread != threading.get_ident():
        identity = _claim(scope, vars(state)) or _Anonymous()
        _identity.set((threading.get_ident(), identity))
    return identity


def _claim(scope: Any, variables: dict[str, Any]) -> object | None:
    # The thread may get the scope around its caller's, and all tasks of a task group can share that one.
    scopes = list(getattr(scope, "_child_scopes", ())) or [scope]
    tasks: set[object] = {getattr(it, "_host_task", None) for it in scopes}
    if len(tasks) > 1 or (task := tasks.pop()) is None:
        return None
    # A task that stopped waiting for a thread, as after a timeout, runs beside that thread.
    other, scope_id = _last_calls.get(task, (variables, 0))
    if other is not variables and id(other.get("current_cancel_scope")) == scope_id:
        return None
    _last_calls[task] = (variables, id(scope))
    return task
