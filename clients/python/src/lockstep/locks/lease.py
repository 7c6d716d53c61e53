"""How long a session is known to live, and when to renew it.

Invariant: the lease ends no later than a TTL, less a twentieth, after a confirmed keep-alive was sent. The cluster
counts from when that arrived, so the client learns of a lost session before anybody else can get its locks. The
twentieth is for clocks that run at different rates, and hundreds of times what real clocks do.
"""

__all__ = ["RATE_MARGIN", "Lease"]

RATE_MARGIN = 1 / 20
# A silent node is noticed within it, however long the TTL.
_LONGEST_INTERVAL = 10.0
# With less patience a pause of the scheduler would look like a dead node.
_LEAST_PATIENCE, _MOST_PATIENCE = 0.5, 5.0


class Lease:
    """The lease of one session. Times are those of `clock.now`."""

    def __init__(self, ttl: float, opened: float) -> None:
        """Count from when the request to open the session was sent."""
        self._ttl = ttl
        self._confirmed = opened

    @property
    def ttl(self) -> float:
        """How long the session lives without a keep-alive."""
        return self._ttl

    @property
    def ends(self) -> float:
        """When the session is lost unless confirmed before."""
        return self._confirmed + self._ttl * (1 - RATE_MARGIN)

    @property
    def due(self) -> float:
        """When to send the next keep-alive."""
        return self._confirmed + min(self._ttl / 3, _LONGEST_INTERVAL)

    @property
    def patience(self) -> float:
        """How long a keep-alive has before another node is asked too: short enough to try several within the TTL."""
        return min(max(self._ttl / 6, _LEAST_PATIENCE), _MOST_PATIENCE)

    def confirm(self, sent: float, ttl: float) -> None:
        """Count from a keep-alive that was sent then. Late answers to early ones change nothing."""
        if sent >= self._confirmed:
            self._confirmed, self._ttl = sent, ttl
