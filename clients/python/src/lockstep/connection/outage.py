"""What a client knows about being unable to work: no node answers, or its token has lapsed.

Invariant: an outage is logged once, and so is its end, however many calls and streams fail meanwhile.
"""

import logging
import math

from lockstep.connection import clock

__all__ = ["Outage"]

_log = logging.getLogger("lockstep")

# Longer than an election, in seconds.
_WARN_AFTER = 5.0
# Failures further apart than this many seconds are not one outage: the client was idle in between.
_GAP = 15.0
# How long a refused token is tried again, in seconds: its file may be renewed late. Then it counts as revoked.
_MAX_LAPSE = 60.0


class Outage:
    """The failures since a node last served the client."""

    def __init__(self) -> None:
        """Begin before the first contact, whose failure `connect` raises."""
        self.cause = ""
        """Of the last refusal, or else the last failure; empty if there is none."""
        self._was_served = self._is_logged = self._has_refusal = False
        self._began = self._last = -math.inf
        self._lapse_ends = math.inf

    def served(self) -> None:
        """A node has answered."""
        if self._is_logged:
            _log.info("the cluster serves this client again, after %.0f s", clock.now() - self._began)
        self.cause, self._was_served, self._is_logged, self._lapse_ends = "", True, False, math.inf

    def failed(self, cause: str, *, is_refusal: bool = False) -> None:
        """An attempt has failed, and will be repeated. A node's refusal says more than a later broken stream."""
        now = clock.now()
        if not self._is_logged and (not self.cause or now - self._last > _GAP):
            self._began, self._has_refusal = now, False
        if is_refusal or not self._has_refusal:
            self.cause, self._has_refusal = cause, is_refusal
        self._last = now
        if self._was_served and not self._is_logged and now - self._began >= _WARN_AFTER:
            self._is_logged = True
            _log.warning("no node has served this client for %.0f s, still trying: %s", now - self._began, self.cause)

    def token_refused(self) -> bool:
        """Note that the token was refused. True while it is worth trying again."""
        self._lapse_ends = min(self._lapse_ends, clock.now() + _MAX_LAPSE)
        return self._was_served and clock.now() < self._lapse_ends
