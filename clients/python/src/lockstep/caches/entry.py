"""What keys hold, and who has them.

Invariant: this adds nothing to what the nodes say.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, Self

from lockstep.locks.view import constant

__all__ = [
    "CacheActivity",
    "CacheLine",
    "Entry",
    "KeyInfo",
    "Kind",
    "Row",
    "Version",
    "Written",
    "entry_of",
    "kind_of",
    "version_of",
]

LineState = Literal["modified", "exclusive", "shared", "invalid", "unspecified"]
Kind = Literal["string", "hash", "set", "zset", "list", "unspecified"]
# A stream is "unspecified", because another member of `Kind` would fail the type checks of programs that list them all.
_KINDS: dict[int, Kind] = {1: "string", 2: "hash", 3: "set", 4: "zset", 5: "list"}


class Version(NamedTuple):
    """Orders the values that a key has had."""

    term: int
    grant: int
    sequence: int


@dataclass(frozen=True)
class Entry:
    """The value of a key."""

    value: bytes
    version: Version


@dataclass(frozen=True)
class Written:
    """What became of a write. It is true if the write took effect."""

    is_written: bool
    version: Version
    """The version that the key has now."""

    def __bool__(self) -> bool:
        """Whether it took effect; otherwise its condition did not hold, or there was no value."""
        return self.is_written


def version_of(answer: Any) -> Version:
    """The version in an answer."""
    version = answer.version
    return Version(version.term, version.grant, version.sequence)


def kind_of(answer: Any) -> Kind:
    """The kind in an answer."""
    return _KINDS.get(answer.kind, "unspecified")


def entry_of(answer: Any) -> Entry | None:
    """The entry in an answer whose value is optional."""
    return Entry(answer.value, version_of(answer)) if answer.HasField("value") else None


@dataclass(frozen=True)
class Row:
    """A key as a scan finds it."""

    key: bytes
    value: bytes | None
    """None if only the keys were asked for."""
    version: Version
    ttl: float
    """For how many seconds it lives on; `math.inf`: for ever."""
    value_bytes: int
    kind: Kind = "string"
    """Any other kind is a collection, whose value is empty: see `Cache.elements`."""
    length: int | None = None
    """How many elements a collection has; None for a hash that is stored on disk."""

    @classmethod
    def from_wire(cls, row: Any, *, keys_only: bool) -> Self:
        """Take over a `KeyValue`."""
        value = None if keys_only else row.value
        ttl = row.ttl_ms / 1000 or math.inf
        return cls(row.key, value, version_of(row), ttl, row.value_bytes, kind_of(row), row.length or None)


@dataclass(frozen=True)
class CacheLine:
    """What a node has of a key."""

    node: str
    state: LineState
    version: Version
    directory: LineState
    """What the key's home believes of it."""


@dataclass(frozen=True)
class KeyInfo:
    """Who has a key."""

    shard: int
    home: str
    """The node that leads the shard."""
    version: Version
    """The one that is committed."""
    value_bytes: int | None
    """None if the key has no value."""
    lines: list[CacheLine]
    """One for each node that answered."""

    @classmethod
    def from_wire(cls, found: Any) -> Self:
        """Take over an `InspectResponse`."""
        lines = [
            CacheLine(it.node, constant(it, "state"), version_of(it), constant(it, "directory")) for it in found.lines
        ]
        return cls(found.shard, found.home, version_of(found), found.value_bytes if found.has_value else None, lines)


@dataclass(frozen=True)
class CacheActivity:
    """What one node's cache has done since the node was started, and what it holds."""

    node: str
    hits: int
    misses: int
    writes: int
    write_backs: int
    recalls: int
    evictions: int
    bytes: int
    dirty_bytes: int
    lines: Mapping[LineState, int]
    """Keys by state."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `GetActivityResponse`."""
        lines = {constant(count, "state"): count.keys for count in of.lines}
        return cls(
            of.node,
            of.hits,
            of.misses,
            of.writes,
            of.write_backs,
            of.recalls,
            of.evictions,
            of.bytes,
            of.dirty_bytes,
            lines,
        )
