"""When a user's operations are due.

Invariant: the schedule does not depend on answers. A stall delays operations but drops none, so each shows it.
"""


class Pace:
    """An even schedule. Times are in seconds."""

    def __init__(self, first: float, interval: float) -> None:
        self._due = first
        self._interval = interval

    def pause(self, now: float) -> float:
        """How long it is until the next operation."""
        return max(0.0, self._due - now)

    def take(self) -> float:
        """When the next operation was due: its latency counts from there."""
        due, self._due = self._due, self._due + self._interval
        return due
