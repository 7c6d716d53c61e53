"""Tells Locust what happened.

Invariant: a failure is named by its reason alone, so that equal ones are counted together.
"""

import contextlib
import logging
import time
from collections.abc import Iterator

from lockstep import DeadlockError, LockstepError
from locust import events

from lockstep_load.verdict import VIOLATION


def result(name: str, since: float, failure: str | None = None) -> None:
    """An operation, named `service.operation`, has ended."""
    _fire(name.partition(".")[0], name, round(max(0.0, time.monotonic() - since) * 1000, 2), failure)


def violation(name: str, seen: str) -> None:
    """The cluster broke a promise."""
    logging.error("violation %s: %s", name, seen)
    _fire(VIOLATION, f"{VIOLATION}.{name}", 0, name)


@contextlib.contextmanager
def timed(name: str, due: float | None = None) -> Iterator[None]:
    """Record a block as an operation, from when it was due or else from now. Errors pass through."""
    since = time.monotonic() if due is None else due
    try:
        yield
    except DeadlockError:
        result(f"{name}[deadlock]", since)  # the right answer, not a failure
        raise
    except LockstepError as error:
        result(name, since, getattr(error, "reason", "") or type(error).__name__)
        raise
    result(name, since)


def _fire(kind: str, name: str, milliseconds: float, failure: str | None) -> None:
    events.request.fire(request_type=kind, name=name, response_time=milliseconds, response_length=0, exception=failure)
