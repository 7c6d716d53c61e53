"""Which node a key's operations go to.

A key that several nodes use moves between them with every write. So writes go to the key's home, and so do the reads of
a client that writes. Other reads stay with the client's own node, which spreads hot keys over the cluster.

Invariant: the choice decides how long an operation takes, and never what comes of it.
"""

import contextlib
import math
from dataclasses import dataclass
from typing import Any

from lockstep.connection import clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, cache
from lockstep.errors import LockstepError

__all__ = ["Homes"]

# For how long after a write a client's reads of that namespace go to the homes too, in seconds.
_WRITING = 1.0
# After what time a namespace's routing is asked for again: it may have been deleted and created since.
_LIFE = 30.0
# Most namespaces that are remembered; beyond, all are learnt anew.
_MAX_NAMESPACES = 4_096


@dataclass(slots=True)
class _Namespace:
    routing: Any = None
    asked: float = -math.inf
    written: float = -math.inf


class Homes:
    """What one client knows of the namespaces that it writes."""

    def __init__(self, nodes: Nodes) -> None:
        """Know none."""
        self._nodes = nodes
        self._namespaces: dict[str, _Namespace] = {}

    def of(self, namespace: str, key: bytes, *, writes: bool) -> str | None:
        """The node to ask first; None for the client's own."""
        known = self._namespaces.get(namespace)
        if known is None or known.routing is None or self._nodes.ring is None:
            return None
        if not writes and clock.now() > known.written + _WRITING:
            return None
        routing = known.routing
        return self._nodes.leader(
            self._nodes.ring.shard_of_key(routing.namespace_id, b"" if routing.one_shard else key)
        )

    async def wrote(self, namespace: str, key: bytes) -> None:
        """Note a write. A second one soon after the first makes it worth asking where the keys are."""
        if namespace not in self._namespaces and len(self._namespaces) >= _MAX_NAMESPACES:
            self._namespaces.clear()
        known, now = self._namespaces.setdefault(namespace, _Namespace()), clock.now()
        before, known.written = known.written, now
        if now > before + _WRITING or now < known.asked + _LIFE or self._nodes.ring is None:
            return
        known.asked = now
        address = self.of(namespace, key, writes=True) or self._nodes.candidates()[0]
        request = cache.ExecuteRequest(namespace=namespace, operations=[cache.Operation(key=key, get={})])
        with contextlib.suppress(LockstepError):
            if (answer := await self._nodes.advice(address, CACHE.Execute, request)) is not None:
                known.routing = answer.routing if answer.HasField("routing") else None
