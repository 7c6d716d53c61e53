"""Judges what the users of one process see, while they see it.

Invariant: it never cries wolf. It reads no clock, and relies only on the order in which it is told of events.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

from lockstep.aio import Entry, Hold, Version

Complain = Callable[[str, str], None]
"""Takes the name of a violation, and what was seen."""

# Delivered messages that are remembered. A producer repeats a message for a minute; one process sends far fewer in it.
_REMEMBERED = 200_000


@dataclass
class _Lock:
    highest: int = 0
    highest_exclusive: int = 0
    holders: list[tuple[Hold, bool]] = field(default_factory=list)


class LockChecker:
    """Holders exclude each other, and tokens grow."""

    def __init__(self, complain: Complain) -> None:
        self._complain = complain
        self._locks: defaultdict[str, _Lock] = defaultdict(_Lock)

    def granted(self, hold: Hold, *, shared: bool) -> None:
        """A user got a lock."""
        if not hold.is_held:
            return  # its session is over, so later grants may have arrived first
        lock = self._locks[hold.name]
        lock.holders = [(other, is_shared) for other, is_shared in lock.holders if other.is_held]
        for other, is_shared in lock.holders:
            if not (shared and is_shared):
                self._complain("lock.overlap", f"{hold.name} is held under tokens {other.token} and {hold.token}")
        # Readers that hold together may hear of it in any order.
        floor = lock.highest_exclusive if shared else lock.highest
        if hold.token <= floor:
            self._complain("lock.token", f"{hold.name} got token {hold.token} after {floor}")
        lock.holders.append((hold, shared))
        lock.highest = max(lock.highest, hold.token)
        if not shared:
            lock.highest_exclusive = lock.highest


class QueueChecker:
    """Every confirmed message is delivered, and none is stored twice or made up."""

    def __init__(self, complain: Complain) -> None:
        self._complain = complain
        self._sent = 0
        self._undelivered: dict[int, bool] = {}
        """Whether each was confirmed."""
        self._places: OrderedDict[int, tuple[int, int]] = OrderedDict()

    def sending(self) -> int:
        """The number of the next message."""
        self._sent += 1
        self._undelivered[self._sent] = False
        return self._sent

    def confirmed(self, number: int) -> None:
        """The cluster says that it has stored a message, which a consumer may have had already."""
        if number in self._undelivered:
            self._undelivered[number] = True

    def delivered(self, number: int, place: tuple[int, int]) -> bool:
        """A consumer got a message from this partition and sequence. True the first time."""
        if not 0 < number <= self._sent:
            self._complain("queue.invented", f"message {number} was never sent")
        if (first := self._places.setdefault(number, place)) != place:
            self._complain("queue.duplicate", f"message {number} is stored at {first} and {place}")
        if len(self._places) > _REMEMBERED:
            self._places.popitem(last=False)
        return self._undelivered.pop(number, None) is not None

    def emptied(self) -> None:
        """Nobody sends any more, and the queue is empty."""
        if lost := [number for number, is_confirmed in self._undelivered.items() if is_confirmed]:
            self._complain("queue.lost", f"{len(lost)} confirmed messages never came, first {lost[0]}")


class CacheChecker:
    """No operation sees less than any that ended before it began."""

    def __init__(self, complain: Complain) -> None:
        self._complain = complain
        self._latest: dict[str, Entry] = {}

    def floor(self, key: str) -> Version | None:
        """The latest version that anybody has seen. Ask before an operation begins."""
        return self._latest[key].version if key in self._latest else None

    def read(self, key: str, floor: Version | None, entry: Entry | None) -> None:
        """A read has ended."""
        if floor is not None and (entry is None or entry.version < floor):
            self._complain("cache.stale", f"{key} was read as {entry and entry.version} after {floor}")
        if entry is not None:
            self._saw(key, entry)

    def written(self, key: str, floor: Version | None, entry: Entry) -> None:
        """A write has ended."""
        if floor is not None and entry.version <= floor:
            self._complain("cache.version", f"{key} was written as {entry.version} after {floor}")
        self._saw(key, entry)

    def _saw(self, key: str, entry: Entry) -> None:
        latest = self._latest.setdefault(key, entry)
        if entry.version > latest.version:
            self._latest[key] = entry
        elif entry.version == latest.version and entry.value != latest.value:
            self._complain("cache.value", f"{key} has two values in {entry.version}")
