"""The checkers name each violation, and accept what only looks like one."""

from types import SimpleNamespace

import pytest
from lockstep import Entry, Version

from lockstep_load.checker import CacheChecker, LockChecker, QueueChecker


class Complaints(list[str]):
    def __call__(self, name: str, _seen: str) -> None:
        self.append(name)


# x1, s1: an exclusive or shared grant of token 1; l1: one that arrives after its session has ended; -1: a release.
@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ("x1 -1 s3 s2 -2 -3 x4", []),
        ("x2 l1", []),
        ("x1 x2", ["lock.overlap"]),
        ("s1 x2", ["lock.overlap"]),
        ("x1 s2", ["lock.overlap"]),
        ("x1 -1 x1", ["lock.token"]),
        ("x2 -2 s1", ["lock.token"]),
        ("s3 s1 -1 -3 x2", ["lock.token"]),
    ],
)
def test_locks(history: str, expected: list[str]) -> None:
    checker, holds = LockChecker(found := Complaints()), {}
    for event, token in history.split():
        if event == "-":
            holds[token].is_held = False
        else:
            holds[token] = SimpleNamespace(name="a", token=int(token), is_held=event != "l")
            checker.granted(holds[token], shared=event == "s")
    assert found == expected


# Of one message: sent, confirmed, or delivered from a sequence.
@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ("sent confirmed 7 7", []),
        ("sent 7 confirmed", []),
        ("sent", []),
        ("sent confirmed", ["queue.lost"]),
        ("sent confirmed 7 8", ["queue.duplicate"]),
        ("7", ["queue.invented"]),
    ],
)
def test_queues(history: str, expected: list[str]) -> None:
    checker = QueueChecker(found := Complaints())
    for event in history.split():
        if event == "sent":
            checker.sending()
        elif event == "confirmed":
            checker.confirmed(1)
        else:
            checker.delivered(1, (0, int(event)))
    checker.emptied()
    assert found == expected


# w1a, r1a: a write or read ends with version 1 (0: none) and value a. Those of one group began together.
@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ("r0-, w1a, w3c w2b r1a, r3c", []),
        ("r1a w1a", []),
        ("w2b w1a, r1a", ["cache.stale"]),
        ("w1a, r2b, r1a", ["cache.stale"]),
        ("w1a, r0-", ["cache.stale"]),
        ("w1a, w1a", ["cache.version"]),
        ("w1a, r1b", ["cache.value"]),
    ],
)
def test_cache(history: str, expected: list[str]) -> None:
    checker = CacheChecker(found := Complaints())
    for group in history.split(","):
        floor = checker.floor("a")
        for event, version, value in group.split():
            entry = None if version == "0" else Entry(value.encode(), Version(1, 1, int(version)))
            (checker.written if event == "w" else checker.read)("a", floor, entry)
    assert found == expected
