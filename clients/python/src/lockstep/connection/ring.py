"""The consistent-hash ring: which shard a key of the cache belongs to.

Invariant: it gives what the nodes' ring of `VERSION` gives.
"""

import struct
from bisect import bisect_left

from xxhash import xxh3_64_intdigest

__all__ = ["VERSION", "Ring"]

VERSION = 1
_POINTS_PER_SHARD = 150
# The first byte of what is hashed.
_POINT, _CACHE_KEY = 0x01, 0x0A


class Ring:
    """The ring of so many data shards, which count from 1."""

    def __init__(self, shards: int) -> None:
        """Place their points."""
        self.shards = shards
        self._points = sorted(
            (xxh3_64_intdigest(struct.pack(">BII", _POINT, shard, number)), shard)
            for shard in range(1, shards + 1)
            for number in range(_POINTS_PER_SHARD)
        )

    def shard_of_key(self, namespace_id: int, key: bytes) -> int:
        """The shard of the first point at or after the key."""
        position = xxh3_64_intdigest(struct.pack(">BQ", _CACHE_KEY, namespace_id) + key)
        return self._points[bisect_left(self._points, (position, 0)) % len(self._points)][1]
