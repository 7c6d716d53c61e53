"""Puts the end of a call on a node's clock, so that the cluster drops a copy of the call that arrives after it.

Invariant: the deadline errs on the early side. A node that refuses one tells its time, so the next attempt is right.
"""

import math

from lockstep.connection import clock

__all__ = ["ClusterClock"]

# How slowly a node's clock may run beside ours: ten times what quartz does.
_RATE = 0.999


class ClusterClock:
    """The last reading that a node has given."""

    def __init__(self) -> None:
        """Know none yet."""
        self._name = ""
        self._millis = 0
        self._heard = 0.0

    def hear(self, reading: str) -> None:
        """Note the time that a node has just told, as `CLOCK:MILLIS`; nothing if it has told none."""
        name, _, millis = reading.partition(":")
        if millis.isdecimal():
            self._name, self._millis, self._heard = name, int(millis), clock.now()

    def metadata(self, deadline: float) -> tuple[tuple[str, str], ...]:
        """Return the header of a call that ends at this time of our clock."""
        if not self._name or math.isinf(deadline):
            return ()
        millis = self._millis + max(int((deadline - self._heard) * _RATE * 1000), 0)
        return (("lockstep-deadline", f"{self._name}:{millis}"),)
