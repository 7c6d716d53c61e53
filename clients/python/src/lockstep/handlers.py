"""Telling handlers that block from those that are awaited.

Invariant: no handler is refused that could work. A plain function may return a coroutine, as a lambda often does.
"""

import dis
import functools
import inspect
from collections.abc import Awaitable
from itertools import pairwise
from typing import Any

from lockstep.arguments import WrongTypeError

__all__ = ["WrongHandlerError", "awaitable", "check_finished", "check_handler"]

_NOT_ASYNC = "lockstep.aio awaits its handler: write `async def`, or use the blocking client"
_NOT_BLOCKING = "the blocking client cannot await a handler: use lockstep.aio"
_GENERATOR = "a handler must not `yield`: its body would never run"
_CONSTANTS = {"LOAD_CONST", "LOAD_COMMON_CONSTANT", "LOAD_SMALL_INT"}


class WrongHandlerError(WrongTypeError):
    """A handler of a kind that the client cannot run."""


def check_handler(handler: Any, *, is_blocking: bool) -> None:
    """Refuse a handler that would fail every message, or that would have it acknowledged without running."""
    if not callable(handler):
        raise WrongHandlerError(f"handler must be a function, not {type(handler).__name__}")
    while isinstance(handler, functools.partial):
        handler = handler.func
    if not (inspect.isroutine(handler) or inspect.iscoroutinefunction(handler)):
        handler = type(handler).__call__
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise WrongHandlerError(_GENERATOR)
    if inspect.iscoroutinefunction(handler):
        if is_blocking:
            raise WrongHandlerError(_NOT_BLOCKING)
    elif not is_blocking and _returns_only_constants(getattr(handler, "__func__", handler)):
        raise WrongHandlerError(_NOT_ASYNC)


def awaitable(result: object) -> Awaitable[object]:
    """What an asyncio handler has returned, if it can be awaited."""
    if not inspect.isawaitable(result):
        raise WrongHandlerError(_NOT_ASYNC)
    return result


def check_finished(result: object) -> None:
    """Raise an error if a blocking handler has returned its work instead of doing it."""
    if inspect.iscoroutine(result):
        result.close()
        raise WrongHandlerError(_NOT_BLOCKING)
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise WrongHandlerError(_GENERATOR)


def _returns_only_constants(function: Any) -> bool:
    # Not `isinstance`: a decorator's proxy claims the class and the code of what it wraps.
    if type(function) is not type(check_handler):
        return False
    return all(
        before.opname in _CONSTANTS and not step.is_jump_target
        for before, step in pairwise(dis.get_instructions(function))
        if step.opname == "RETURN_VALUE"
    )
