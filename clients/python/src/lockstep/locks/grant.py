"""The state of one name that a session was granted.

Invariant: it refers to no `Hold`, so that one which a program drops is collected, and can warn.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from lockstep.arguments import millis
from lockstep.connection import clock
from lockstep.errors import InvalidArgumentError
from lockstep.locks.session import SessionCore

__all__ = ["Grant", "span_millis"]

# What the cluster takes as a longest hold, and as the period of a job.
_SHORTEST_MS, _LONGEST_MS = 100, 366 * 86_400_000


@dataclass(eq=False)
class Grant:
    """One lock, permits of one semaphore, or one lead."""

    session: SessionCore
    name: str
    token: int
    """The token that it was granted with. An upgrade gives another."""
    is_shared: bool
    is_upgrading: bool = False
    ends: float = math.inf
    """When its `max_hold` is over, by `clock.now`."""
    state: Literal["held", "releasing", "released"] = "held"
    current_owner: Callable[[], object] | None = None
    """Gives the owner of the calling thread or task. None unless it was granted to such an owner."""
    entered_by: object = None
    """The owner that is in its `with` block."""

    @property
    def is_held(self) -> bool:
        """Whether it is neither given back nor overdue. The session may be lost all the same."""
        return self.state == "held" and clock.now() < self.ends


def span_millis(what: str, seconds: Any) -> int:
    """A longest hold or a period, as milliseconds."""
    if not _SHORTEST_MS <= (span := millis(what, seconds)) <= _LONGEST_MS:
        raise InvalidArgumentError(f"{what} must be 0.1 seconds to 366 days, not {seconds}")
    return span
