"""The copies of a near cache, and the lease that they are read under. Time is an argument.

Invariants: a copy is shown only while the lease lasts; it is dropped before it is returned; the copies take no more
than the capacity.

Any thread may call `hit`, which only sets marks. Everything else happens on the client's event loop.
"""

from collections import OrderedDict, deque
from dataclasses import dataclass
from typing import Any

from lockstep.caches.entry import Entry, entry_of
from lockstep.errors import RefusedError

__all__ = ["Copies", "Copy", "cost"]

# Bytes that a copy takes beside its key and value, about.
_COPY_BYTES = 600
# Copies that are spared while room is made for one: readers may mark them as fast as the hand moves.
_MAX_SPARED = 64
# Most keys that wait to be reported as read. Another is reported after its next read.
_MAX_READ = 8_192


@dataclass(slots=True)
class Copy:
    """What a node has lent."""

    loan: int
    entry: Entry | None
    """None if the key has no value."""
    is_used: bool = False
    """Read since the hand of the CLOCK eviction passed last."""


def cost(key: bytes, entry: Entry | None) -> int:
    """The memory that a copy takes, about."""
    return _COPY_BYTES + len(key) + (0 if entry is None else len(entry.value))


class Copies:
    """What was borrowed on one stream. The next stream begins with a new one."""

    def __init__(self, capacity: int) -> None:
        """Begin without copies, and without a lease."""
        self._capacity = capacity
        self._until_ms = 0
        self._copies: dict[bytes, Copy] = {}
        self._clock: OrderedDict[bytes, None] = OrderedDict()
        """Apart from the copies, so that a copy that is spared never leaves the readers' sight."""
        self._wants_reads = False
        self._read: set[bytes] = set()
        self.has_ended = False
        self.size = 0
        """Their memory in bytes, about."""
        self.returns: deque[tuple[bytes, int]] = deque()
        """The loans that the node is yet to get back: at most twice what it has lent."""

    def __len__(self) -> int:
        """How many there are."""
        return len(self._copies)

    def hit(self, now_ms: int, key: bytes) -> Copy | None:
        """The copy of a key. It may be shown to whoever asked before `now_ms` was read."""
        # The lease first: whoever sees a renewal also sees the recalls before it.
        if now_ms >= self._until_ms or (copy := self._copies.get(key)) is None:
            return None
        copy.is_used = True
        if self._wants_reads and len(self._read) < _MAX_READ:
            self._read.add(key)
        return copy

    def apply(self, answer: Any) -> None:
        """Apply the events of a `BorrowResponse`, in order."""
        self._wants_reads = answer.wants_reads
        for event in answer.events:
            match event.WhichOneof("event"):
                case "lent":
                    self._keep(event.lent.loan.key, Copy(event.lent.loan.number, entry_of(event.lent)))
                case "recalled":
                    self._remove(event.recalled.key)
                    self.returns.append((event.recalled.key, event.recalled.number))
                case "leased_until_ms":
                    self._until_ms = event.leased_until_ms
                case _:
                    # It may be a new kind of recall.
                    self.end()
                    raise RefusedError("the node sent an event that this client does not know")

    def take_reads(self) -> list[bytes]:
        """The keys that were read since the last call, if the namespace evicts."""
        read, self._read = self._read, set()
        return list(read)

    def end(self) -> None:
        """Drop the lease and all copies."""
        self._until_ms, self.has_ended = 0, True
        self._copies, self._clock, self.size = {}, OrderedDict(), 0

    def _keep(self, key: bytes, copy: Copy) -> None:
        self._remove(key)
        most = self._capacity - cost(key, copy.entry)
        if most < 0:
            self.returns.append((key, copy.loan))
            return
        spared = 0
        while self.size > most:
            oldest = next(iter(self._clock))
            victim = self._copies[oldest]
            if victim.is_used and spared < _MAX_SPARED:
                victim.is_used, spared = False, spared + 1
                self._clock.move_to_end(oldest)
            else:
                self._remove(oldest)
                self.returns.append((oldest, victim.loan))
        self._copies[key], self._clock[key] = copy, None
        self.size += cost(key, copy.entry)

    def _remove(self, key: bytes) -> None:
        if (copy := self._copies.pop(key, None)) is not None:
            del self._clock[key]
            self.size -= cost(key, copy.entry)
