"""The options of a write, as they are sent.

Invariant: options that exclude each other are refused here.
"""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from lockstep.arguments import WrongTypeError, as_bytes, millis
from lockstep.caches.entry import Version
from lockstep.connection.wire import cache
from lockstep.errors import InvalidArgumentError

__all__ = ["condition_of", "lifetime_of"]


def lifetime_of(
    ttl: float | timedelta | None, ttl_if_new: float | timedelta | None = None, *, clear_ttl: bool = False
) -> Any:
    """The `Lifetime` of a write; None if it names no TTL."""
    if (ttl is not None) + (ttl_if_new is not None) + clear_ttl > 1:
        raise InvalidArgumentError("a write takes only one of ttl, ttl_if_new and clear_ttl")
    if clear_ttl:
        return cache.Lifetime(clear_ttl=True)
    if ttl_if_new is not None:
        return cache.Lifetime(ttl_if_new_ms=millis("ttl_if_new", ttl_if_new))
    if ttl is None:
        return None
    if ttl == float("inf"):
        return cache.Lifetime(forever=True)
    return cache.Lifetime(ttl_ms=millis("ttl", ttl))


def condition_of(
    *, absent: bool = False, present: bool = False, version: Version | None = None, value: bytes | str | None = None
) -> Any:
    """The `Condition` of a write; None if it has none."""
    if version is not None and not isinstance(version, Version):
        raise WrongTypeError(f"if_version must be the `version` of an entry, not {type(version).__name__}")
    given: Mapping[str, Any] = {
        "absent": absent or None,
        "present": present or None,
        "version": None if version is None else cache.Version(**version._asdict()),
        "value": None if value is None else as_bytes("a key or value", value),
    }
    chosen = {name: condition for name, condition in given.items() if condition is not None}
    if len(chosen) > 1:
        raise InvalidArgumentError(f"a write has one condition, not {' and '.join(chosen)}")
    return cache.Condition(**chosen) if chosen else None
