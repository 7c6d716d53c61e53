"""What the messages of a watch mean, and where it resumes.

Invariant: a shard has a position only once all its current holders were reported. There is no I/O here.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from lockstep.events import Began, Change, Current, Event, OtherCluster, Position
from lockstep.locks.view import constant, moment, session

__all__ = ["Progress"]


class Progress:
    """What a watch has heard, by shard."""

    def __init__(self, after: Iterable[Position]) -> None:
        """Go on after these positions."""
        self._positions = {position.shard: position for position in after}
        self._cluster = next((position.cluster for position in self._positions.values()), None)
        self._listing: set[int] = set()
        """Shards whose current holders are being reported."""
        self._known = set(self._positions)
        """Shards that had a position: if one begins again, changes were missed."""

    def resume(self) -> list[Position]:
        """Where a new stream goes on. Holders that were reported only in part are reported again."""
        self._listing.clear()
        return list(self._positions.values())

    def lose(self, shard: int | None) -> None:
        """The cluster no longer has the changes after the position of this shard, or of any."""
        self._positions = {at: position for at, position in self._positions.items() if shard not in (None, at)}

    def take(self, message: Any) -> Iterator[Event | Position]:
        """The events in a message, and the position after them."""
        shard, cluster = message.shard, message.cluster_id
        if self._cluster not in (None, cluster):
            self._positions, self._listing, self._known = {}, set(), set()
            yield OtherCluster(cluster)
        self._cluster = cluster
        changes = [_change(shard, change) for change in message.changes]
        # Revision 0 without changes is a position too: nothing has happened yet.
        is_complete = message.revision > 0 or not changes
        if not is_complete or any(change.kind == "present" for change in changes):
            self.lose(shard)
        before = self._positions.get(shard)
        if before is None and shard not in self._listing:
            self._listing.add(shard)
            yield Began(shard, history_lost=shard in self._known)
        yield from (change for change in changes if before is None or change.revision > before.revision)
        if is_complete:
            position = Position(cluster, shard, max(message.revision, before.revision if before else 0))
            self._positions[shard] = position
            self._listing.discard(shard)
            self._known.add(shard)
            yield position if before else Current(position)


def _change(shard: int, of: Any) -> Change:
    return Change(
        kind=constant(of, "kind"),
        name=of.name,
        session=session(of.session_id),
        owner=of.owner,
        mode=constant(of, "mode"),
        token=of.token,
        value=of.value,
        shard=shard,
        revision=of.revision,
        at=moment(of.at_ms),
    )
