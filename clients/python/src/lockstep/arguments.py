"""Checks of what callers pass.

Invariant: nothing is sent that the caller did not mean. Protobuf alone would take None for an empty value, and a time
that rounds to 0 often stands for a default or for ever.
"""

import math
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from lockstep.errors import InvalidArgumentError

__all__ = ["WrongTypeError", "as_bytes", "choice", "flag", "integer", "millis", "seconds", "text"]


class WrongTypeError(InvalidArgumentError, TypeError):
    """An argument of another type than it must have."""


def as_bytes(what: str, value: Any) -> bytes:
    """Bytes as they are, and text as UTF-8."""
    if type(value) is bytes:
        return value
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise WrongTypeError(f"{what} must be bytes or str, not {type(value).__name__}")


def text(what: str, value: Any) -> str:
    """A string."""
    if not isinstance(value, str):
        raise WrongTypeError(f"{what} must be a str, not {type(value).__name__}")
    return value


def flag(what: str, value: Any) -> bool:
    """True or False."""
    if not isinstance(value, bool):
        raise WrongTypeError(f"{what} must be True or False, not {type(value).__name__}")
    return value


def choice(what: str, value: Any, choices: Mapping[str, str]) -> str:
    """What one of several words stands for."""
    if not isinstance(value, str) or value not in choices:
        raise InvalidArgumentError(f"{what} must be {' or '.join(map(repr, choices))}, not {value!r}")
    return choices[value]


def integer(what: str, value: Any, least: int, most: int) -> int:
    """A whole number within bounds."""
    if not hasattr(value, "__index__"):
        raise WrongTypeError(f"{what} must be an int, not {type(value).__name__}")
    if not least <= value <= most:
        raise InvalidArgumentError(f"{what} must be {least:,} to {most:,}, not {value}")
    return int(value)


def seconds[T: (float, float | None)](duration: T | timedelta) -> T:
    """A `timedelta` as seconds, and anything else as it is."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def millis(what: str, duration: Any, most: float = 2**53) -> int:
    """Seconds or a `timedelta`, as milliseconds. Only 0 gives 0."""
    duration = seconds(duration)
    if not hasattr(duration, "__float__"):
        raise WrongTypeError(f"{what} must be a number of seconds or a timedelta, not {type(duration).__name__}")
    if not (math.isfinite(duration) and duration >= 0):
        raise InvalidArgumentError(f"{what} must be 0 or more seconds, and finite, not {duration}")
    if duration > most:
        raise InvalidArgumentError(f"{what} must be at most {most:,} seconds, not {duration}")
    return max(1, round(float(duration) * 1000)) if duration else 0
