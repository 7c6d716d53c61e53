"""How long a request may wait for a lock.

Invariant: the cluster ends the wait; the client gives up only a request timeout later.
"""

from datetime import timedelta
from typing import Any

from lockstep.arguments import seconds
from lockstep.connection.wire import lock

__all__ = ["Wait"]

# The longest wait that the cluster counts, in seconds: a day. Anything longer means no limit.
_MAX_WAIT = 86_400


class Wait:
    """A timeout in seconds: None for ever, 0 not at all."""

    def __init__(self, timeout: float | timedelta | None) -> None:
        """Take what the caller said."""
        timeout = seconds(timeout)
        self._timeout = None if timeout is None or timeout > _MAX_WAIT else max(0, timeout)

    def to_wire(self) -> Any:
        """What the cluster is told."""
        if self._timeout is None:
            return lock.Wait()
        if self._timeout == 0:
            return lock.Wait(no_wait=lock.NoWait())
        return lock.Wait(timeout_ms=max(1, round(self._timeout * 1000)))

    def patience(self, request_timeout: float) -> float | None:
        """How long the answer is awaited."""
        return None if self._timeout is None else self._timeout + request_timeout
