"""The hashes, sets, sorted sets and lists that Redis clients write.

Invariant: a page shows its collection at one moment.
"""

import math
from dataclasses import dataclass
from typing import Any, Self

from lockstep.caches.entry import Kind, Version, kind_of, version_of

__all__ = ["CollectionPage", "Element"]


@dataclass(frozen=True)
class Element:
    """One element of a collection."""

    value: bytes
    """The field's value, the member, or the list's item."""
    field: bytes | None = None
    """Only in a hash."""
    score: float | None = None
    """Only in a sorted set."""


@dataclass(frozen=True)
class CollectionPage:
    """Some elements of a collection: of a list from its head, of a sorted set by ascending score."""

    kind: Kind
    length: int
    """How many elements it has in all."""
    elements: list[Element]
    version: Version
    """Pages fit together as long as this is the same."""
    ttl: float
    """For how many seconds it lives on; `math.inf`: for ever."""

    @classmethod
    def from_wire(cls, found: Any) -> Self:
        """Take over a `GetElementsResponse`."""
        kind = kind_of(found)
        elements = [
            Element(it.value, it.field if kind == "hash" else None, it.score if kind == "zset" else None)
            for it in found.elements
        ]
        return cls(kind, found.length, elements, version_of(found), found.ttl_ms / 1000 or math.inf)
