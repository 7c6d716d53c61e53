"""What watches of locks and of the cache report.

Invariant, of locks: for each shard `Began` comes first, then its current holders, then `Current`, then every
change, once.
"""

from dataclasses import dataclass
from datetime import datetime
from typing import Literal, NamedTuple

from lockstep.caches.entry import Entry, Kind
from lockstep.locks.view import Mode

__all__ = [
    "Began",
    "CacheEvent",
    "Change",
    "Current",
    "Event",
    "Interrupted",
    "KeyDeleted",
    "KeyWritten",
    "KeysMissed",
    "OtherCluster",
    "Position",
    "Resumed",
]


class Position(NamedTuple):
    """How far the changes in a shard were reported."""

    cluster: str
    shard: int
    revision: int


@dataclass(frozen=True)
class Change:
    """Something happened to a hold; `present` says that it was there when the watch began."""

    kind: Literal["present", "acquired", "converted", "proclaimed", "released", "unspecified"]
    name: str
    session: str
    owner: str
    mode: Mode
    token: int
    value: bytes
    shard: int
    revision: int
    at: datetime


@dataclass(frozen=True)
class Began:
    """The current holders in a shard follow: forget what you knew of its locks."""

    shard: int
    history_lost: bool
    """True if changes were missed."""


@dataclass(frozen=True)
class Current:
    """All current holders in a shard were reported."""

    position: Position


@dataclass(frozen=True)
class OtherCluster:
    """The nodes now belong to a cluster that was restored or recovered: forget everything."""

    cluster: str


@dataclass(frozen=True)
class Interrupted:
    """No node serves the watch, so what you know may be stale. It keeps trying."""

    cause: str


@dataclass(frozen=True)
class Resumed:
    """The interruption is over. What was missed follows."""


Event = Change | Began | Current | OtherCluster | Interrupted | Resumed


@dataclass(frozen=True)
class KeyWritten:
    """A key was written or touched."""

    key: bytes
    entry: Entry
    kind: Kind = "string"
    """Any other kind is a collection, whose value is empty: see `Cache.elements`."""
    length: int | None = None
    """How many elements a collection has; None for a hash that is stored on disk."""


@dataclass(frozen=True)
class KeyDeleted:
    """A key was deleted, evicted or has expired."""

    key: bytes


@dataclass(frozen=True)
class KeysMissed:
    """Some changes are no longer known: read the keys again. The watch goes on."""


CacheEvent = KeyWritten | KeyDeleted | KeysMissed
