"""Stores millions of messages that have their own keys, and compares how fast they drain with a small backlog.

Invariant: every message is checked as it is received: its key, and that it follows the earlier one of that key.
"""

import time

from kind import RULES, Access
from limited import LimitedDeployment, resident_bytes
from lockstep.connection.wire import QUEUES
from native import BATCH, NAME
from report import Report
from rpc import failures

MESSAGES = 5_000_000

_SMALL = 20 * BATCH
_SMALL_RUNS = 10
_DATA_BYTES = 50
# The most that a message without a key takes.
_GOAL_BYTES = 6
_REPORTED = 500 * BATCH


def _is_follower(number: int) -> bool:
    """One more message in each batch repeats the key of the message before it, so that there is an order to check."""
    return number % (BATCH + 1) == BATCH


def _key(number: int) -> str:
    return f"order-{number - _is_follower(number):030}"


class _Backlog:
    def __init__(self, access: Access) -> None:
        self._access, self._rpc = access, access.rpc()
        self._rpc(QUEUES.CreateQueue, name=NAME)
        self._is_done = bytearray()
        """For each message that was published."""
        self.peak = 0

    def fill(self, keys: int) -> None:
        for stored in range(BATCH, keys + 1, BATCH):
            self._access.wait("a batch is stored", self._publish)
            self._is_done += bytes(BATCH + 1)
            self._watch()
            if stored % _REPORTED == 0:
                self._access.report.say(f"{stored} keys, at most {self.peak >> 20} MiB")

    def drain(self) -> float:
        """Receive and acknowledge all messages. Returns how many that were in a second."""
        began = time.monotonic()
        count = left = self._is_done.count(0)
        while left:
            deliveries = self._access.wait(
                "a delivery", lambda: self._rpc(QUEUES.Receive, queue=NAME, max_messages=BATCH).deliveries
            )
            numbers = {int(it.message.data): it.message.key for it in deliveries}
            for number, key in numbers.items():
                assert key == _key(number), f"message {number} has the key {key}"
                assert not _is_follower(number) or self._is_done[number - 1], f"message {number} is out of order"
            self._rpc(QUEUES.Settle, queue=NAME, settlements=[{"receipt": it.receipt, "ack": {}} for it in deliveries])
            for number in numbers:
                left -= not self._is_done[number]
                self._is_done[number] = True
            self._watch()
        return count / (time.monotonic() - began)

    def _publish(self) -> bool:
        first = len(self._is_done)
        messages = [
            {"data": b"%0*d" % (_DATA_BYTES, it), "key": _key(it), "number": it + 1}
            for it in range(first, first + BATCH + 1)
        ]
        answer = self._rpc(QUEUES.Publish, queue=NAME, messages=messages, producer_id=1, answered_below=first + 1)
        errors = failures(answer.results)
        assert all(it.reason != "MEMORY_LOW" for it in errors), f"refused for lack of memory after {first} messages"
        return not errors

    def _watch(self) -> None:
        self.peak = max(self.peak, *map(resident_bytes, self._access.cluster.pids))


def _memory(cluster: LimitedDeployment, timeout: float) -> tuple[int, int]:
    """The most bytes that a node counts for its data, and the most that one has resident."""
    data = max(cluster.metric(it, "lockstep_memory_live_bytes", timeout) for it in cluster.http_addresses)
    return data, max(map(resident_bytes, cluster.pids))


def measure(cluster: LimitedDeployment, mib: int, keys: int, report: Report) -> None:
    """Print the figures of a backlog with so many keys."""
    access = Access(cluster, mib, report, cluster.user("large", *RULES).token, cluster.ca, cluster.tls)
    try:
        backlog, rates = _Backlog(access), []
        for _ in range(_SMALL_RUNS):
            backlog.fill(_SMALL)
            rates.append(backlog.drain())
        small = sorted(rates)[_SMALL_RUNS // 2]
        data_before, resident_before = _memory(cluster, access.patience)
        backlog.fill(keys)
        data, resident = _memory(cluster, access.patience)
        report.figure("stored", keys, "count")
        report.figure("data_per_message", (data - data_before) / keys, "bytes", goal=_GOAL_BYTES)
        report.figure("resident_per_message", (resident - resident_before) / keys, "bytes")
        large = backlog.drain()
    finally:
        access.close()
    report.figure("peak_memory", backlog.peak / 2**20, "MiB", goal=mib, required=True)
    report.figure("kills", cluster.kills(), "count", goal=0, required=True)
    report.figure("small_drain", round(small), "messages/s")
    report.figure("large_drain", round(large), "messages/s")
    report.figure("drain_time_ratio", small / large, "x", goal=1.25)
