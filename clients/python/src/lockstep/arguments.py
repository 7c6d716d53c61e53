"""Checks of what callers pass.

Invariant: nothing is sent that the caller did not mean. Protobuf alone would take None for an empty value, and a time
that rounds to 0 often stands for a default or for ever.
"""

import math
from collections.abc import Mapping
from typing import Any

from lockstep.errors import InvalidArgumentError

__all__ = ["WrongTypeError", "as_bytes", "choice", "flag", "integer", "millis", "text"]


class WrongTypeError(InvalidArgumentError, TypeError):
    """An argument of another type than it must have."""


def as_bytes(what: str, value: Any) -> bytes:
    """Bytes as they are, and text as UTF-8."""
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


def millis(what: str, seconds: Any, most: float = 2**53) -> int:
    """A time in seconds, as milliseconds. Only 0 gives 0."""
    if not hasattr(seconds, "__float__"):
        raise WrongTypeError(f"{what} must be a number of seconds, not {type(seconds).__name__}")
    if not (math.isfinite(seconds) and seconds >= 0):
        raise InvalidArgumentError(f"{what} must be 0 or more seconds, and finite, not {seconds}")
    if seconds > most:
        raise InvalidArgumentError(f"{what} must be at most {most:,} seconds, not {seconds}")
    return max(1, round(float(seconds) * 1000)) if seconds else 0
