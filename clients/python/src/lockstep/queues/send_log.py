"""Logging the messages of a producer that failed while no caller waited for them.

Invariant: each is counted in one line, and a flood of them makes few lines.
"""

import asyncio
import logging

__all__ = ["SendLog"]

_log = logging.getLogger("lockstep")

# Seconds between lines.
_INTERVAL = 5.0


class SendLog:
    """The failures since the last line."""

    def __init__(self, destination: str) -> None:
        """Begin with none."""
        self._destination = destination
        self._count = 0
        self._cause = ""
        self._is_paused = False

    def failed(self, cause: object, count: int = 1) -> None:
        """Count failures, for a later `write`."""
        self._count += count
        self._cause = str(cause)

    def write_soon(self) -> None:
        """Write a line now, or once the last one is old enough."""
        if self._count and not self._is_paused:
            self._is_paused = True
            self.write()
            asyncio.get_running_loop().call_later(_INTERVAL, self._resume)

    def write(self) -> None:
        """Write a line, if there were failures."""
        count, self._count = self._count, 0
        if count:
            _log.error("%d message(s) sent to %s failed: %s", count, self._destination, self._cause)

    def _resume(self) -> None:
        self._is_paused = False
        self.write_soon()
