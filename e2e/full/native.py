"""The kinds of state that the gRPC port fills: cached keys, messages, and locks with their sessions.

Invariant: `count` has only what the cluster has confirmed.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kind import Access, Kind
from lockstep import RefusedError
from lockstep.connection.wire import CACHE, LOCKS, QUEUES, SESSIONS
from resp import Outcome
from rpc import failures

NAME = "large"
BATCH = 1_000
_HOUR_MS = 3_600_000


def _outcome(answer: Any) -> Outcome:
    errors = [] if answer is None else failures(answer.results)
    if answer is None or any(error.reason == "MEMORY_LOW" for error in errors):
        return Outcome.REFUSED
    return Outcome.IN_DOUBT if errors else Outcome.DONE


class NativeKeys(Kind):
    """Small keys in all shards. Each write has an identity, as those of the Python and Rust clients do."""

    largest_user = f"namespace {NAME}"

    def __init__(self, access: Access) -> None:
        """Create the namespace."""
        super().__init__(access)
        self.rpc = access.rpc()
        self.rpc(CACHE.CreateNamespace, name=NAME, settings={"spread": True})
        self.pages: list[int] = []
        self._numbers, self._serials = itertools.count(), itertools.count(1)

    def add(self) -> Outcome:
        """Write a page of keys."""
        page = next(self._numbers)
        if (outcome := self.change(self.keys(page), put={"value": b"%08d" % page})) is Outcome.DONE:
            self.pages.append(page)
            self.count += BATCH
        return outcome

    def work(self) -> None:
        """Give TTLs until that is refused, and list all keys."""
        touch = {"lifetime": {"ttl_ms": 24 * _HOUR_MS}}
        done = itertools.takewhile(
            lambda it: self.change(self.keys(it), touch=touch) is not Outcome.REFUSED, self.pages
        )
        self.access.report.say(f"Touch of {len(list(done))} of {len(self.pages)} pages")
        pages = _pages(lambda token: self.rpc(CACHE.Scan, namespace=NAME, page_size=BATCH, page_token=token))
        found = sum(len(page.entries) for page in pages)
        assert found >= self.count, f"Scan found {found} of {self.count} keys"

    def check(self) -> None:
        """Read all keys."""
        for page in self.pages:
            operations = [{"key": key, "get": {}} for key in self.keys(page)]
            values = {result.get.value for result in self._insist(operations).results}
            assert values == {b"%08d" % page}, f"page {page} has the values {values}"

    def empty(self) -> None:
        """Delete three of every four pages, key by key."""
        for page in self.pages:
            if page % 4:
                self._insist(self._operations(self.keys(page), delete={}))

    @staticmethod
    def keys(page: int) -> list[bytes]:
        """Those of a page, of 16 bytes each."""
        return [b"%08d:%07d" % (page, nth) for nth in range(BATCH)]

    def change(self, keys: list[bytes], **operation: Any) -> Outcome:
        """Apply one operation to all these keys."""
        operations = self._operations(keys, **operation)
        return _outcome(self.rpc.unless_full(CACHE.Execute, namespace=NAME, operations=operations))

    def _operations(self, keys: list[bytes], **operation: Any) -> list[dict[str, Any]]:
        return [{"key": key, "identity": {"client_id": 1, "serial": next(self._serials)}, **operation} for key in keys]

    def _insist(self, operations: list[dict[str, Any]]) -> Any:
        def attempt() -> Any:
            answer = self.rpc(CACHE.Execute, namespace=NAME, operations=operations)
            outcome = _outcome(answer)
            assert outcome is not Outcome.REFUSED, f"refused for lack of memory: {operations[0]}"
            return outcome is Outcome.DONE and [answer]

        return self.access.wait("an answer", attempt)[0]


class Messages(Kind):
    """Plain messages of 50 bytes. They take hardly any memory, so only subclasses fill a node."""

    largest_user = f"queue {NAME}"
    partitions = 4

    def __init__(self, access: Access) -> None:
        """Create the queue."""
        super().__init__(access)
        self.rpc = access.rpc()
        settings = {"partitions": self.partitions, "visibility_ms": 12 * _HOUR_MS, "max_deliveries": 1_000}
        self.rpc(QUEUES.CreateQueue, name=NAME, settings=settings)
        self._is_exact = True

    def messages(self) -> list[dict[str, Any]]:
        """The next ones to publish."""
        return [{"data": b"x" * 50}] * BATCH

    def add(self) -> Outcome:
        """Publish a batch."""
        answer = self.rpc.unless_full(QUEUES.Publish, queue=NAME, messages=self.messages())
        if answer is not None:
            errors = failures(answer.results)
            self.count += len(answer.results) - len(errors)
            self._is_exact &= not any(error.is_in_doubt for error in errors)
        return _outcome(answer)

    def work(self) -> None:
        """Look at the messages, and at the dead ones, for which the whole queue is searched."""
        assert self.rpc(QUEUES.PeekQueue, queue=NAME, limit=100).messages
        assert not self.rpc(QUEUES.PeekQueue, queue=NAME, dead_only=True).messages
        assert self.rpc(QUEUES.Redrive, queue=NAME).messages == 0

    def check(self) -> None:
        """Count the messages."""
        found = sum(it.ready + it.delayed + it.in_flight for it in self.rpc(QUEUES.GetQueue, name=NAME).partitions)
        is_exact = self._is_exact and not self.rpc.repeats
        assert found == self.count if is_exact else found >= self.count, f"{found} of {self.count} messages are there"

    def empty(self) -> None:
        """Drop them all."""
        self.rpc(QUEUES.Purge, queue=NAME, in_flight=True)

    def receive(self) -> list[bytes]:
        """Lease some messages, and return their receipts."""
        answer = self.rpc(QUEUES.Receive, queue=NAME, max_messages=BATCH)
        return [delivery.receipt for delivery in answer.deliveries]

    def settle(self, receipts: list[bytes], **verdict: Any) -> None:
        """Give the same verdict on all of them."""
        repeats = self.rpc.repeats
        answer = self.rpc(QUEUES.Settle, queue=NAME, settlements=[{"receipt": it, **verdict} for it in receipts])
        # A repeat finds the leases that the first attempt has ended.
        if self.rpc.repeats == repeats:
            assert _outcome(answer) is not Outcome.REFUSED, f"{list(verdict)} was refused for lack of memory"


class DelayedMessages(Messages):
    """Messages for tomorrow."""

    def messages(self) -> list[dict[str, Any]]:
        """The most that a request takes."""
        return [{"data": b"x" * 50, "delay_ms": 24 * _HOUR_MS}] * 4_096


class OrderedMessages(Messages):
    """Messages that each have a key of their own."""

    def messages(self) -> list[dict[str, Any]]:
        """With keys of the greatest length."""
        return [{"data": b"x" * 50, "key": f"{self.count + nth:0256}"} for nth in range(2 * BATCH)]


class KeyedMessages(Messages):
    """Messages that each have a key of their own and a TTL, and that workers lease all at once.

    Without the TTL they would fill the disk, and not the memory: see `backlog.py`.
    """

    def __init__(self, access: Access) -> None:
        """Create the queue."""
        super().__init__(access)
        self._keys = itertools.count()
        self._leased: list[list[bytes]] = []

    def messages(self) -> list[dict[str, Any]]:
        """For a day."""
        return [{"data": b"x" * 50, "key": str(next(self._keys)), "ttl_ms": 24 * _HOUR_MS} for _ in range(2 * BATCH)]

    def work(self) -> None:
        """Lease messages until there are no more, or the cluster refuses."""
        super().work()
        try:
            self._leased.extend(iter(self.receive, []))
        except RefusedError as error:
            if error.reason not in ("MEMORY_LOW", "TOO_MANY_CONSUMERS"):
                raise
        self.access.report.say(f"Receive of {sum(map(len, self._leased))} of {self.count} messages")
        assert self._leased, "no message was delivered"

    def empty(self) -> None:
        """Drain half of the queue as workers do."""
        half = self.count // 2
        while self.count > half:
            self._consume()

    def work_beside_backup(self) -> bool:
        """Consume messages. With TTLs they are served by their keys' hashes, which changes the queue all over."""
        self._consume()
        return True

    def _consume(self) -> None:
        receipts = self._leased.pop() if self._leased else self.access.wait("a delivery", self.receive)
        self.settle(receipts, ack={})
        self.count -= len(receipts)


class FailedMessages(Messages):
    """Plain messages whose delivery has failed with an error text. More of them fail once the cluster is full."""

    partitions = 16

    def __init__(self, access: Access) -> None:
        """Publish the backlog that is still plain in the end."""
        super().__init__(access)
        while self.count < 200 * access.mib:
            assert access.wait("an answer", super().add) is not Outcome.REFUSED
        self._backlog = self.count

    def add(self) -> Outcome:
        """Publish a batch, and fail as many."""
        if (outcome := super().add()) is Outcome.DONE:
            self._fail(BATCH)
        return outcome

    def work(self) -> None:
        """Fail the backlog, which cannot be refused."""
        super().work()
        self._fail(self._backlog)

    def _fail(self, count: int) -> None:
        while count > 0 and (receipts := self.receive()):
            self.settle(receipts, nack={"delay_ms": 24 * _HOUR_MS, "error": "e" * 500})
            count -= len(receipts)


class Locks(Kind):
    """Sessions with the most labels, each of which holds 64 locks with long names and values."""

    largest_user = "locks"
    CALLERS = 16

    def __init__(self, access: Access) -> None:
        """No session is open yet."""
        super().__init__(access)
        self._rpc = access.rpc()
        self._numbers = itertools.count()
        self._held: list[tuple[dict[str, Any], dict[str, Any]]] = []
        """Each session's id and secret, and the name and token of one of its locks."""

    def add(self) -> Outcome:
        """Open some sessions."""
        held = _together(self._open, itertools.islice(self._numbers, self.CALLERS))
        self._held += filter(None, held)
        self.count = 64 * len(self._held)
        return Outcome.DONE if all(held) else Outcome.REFUSED

    def work(self) -> None:
        """Extend every session, change the value of one of its locks where that is accepted, and list all locks."""

        def use(held: tuple[dict[str, Any], dict[str, Any]]) -> None:
            session, grant = held
            self._rpc(LOCKS.Renew, **session, operation=grant)
            self._rpc.unless_full(LOCKS.Proclaim, **session, serial=2, operation={**grant, "value": b"v" * 4_096})

        _together(use, self._held)
        pages = _pages(lambda token: self._rpc(LOCKS.ListLocks, prefix=f"{NAME}/", page_size=BATCH, page_token=token))
        found = sum(len(page.locks) for page in pages)
        assert found >= self.count, f"ListLocks found {found} of {self.count} locks"

    def check(self) -> None:
        """Every session still holds its lock."""
        assert all(_together(lambda held: self._rpc(LOCKS.Validate, **held[1]).valid, self._held)), "a lock was lost"

    def empty(self) -> None:
        """Close three of every four sessions."""
        doomed = [session for nth, (session, _) in enumerate(self._held) if nth % 4]
        _together(lambda session: self._rpc(SESSIONS.CloseSession, **session, at_once=True), doomed)

    def _open(self, number: int) -> tuple[dict[str, Any], dict[str, Any]] | None:
        labels = {f"{nth:064}": "l" * 256 for nth in range(15)}
        if (opened := self._rpc.unless_full(SESSIONS.OpenSession, ttl_ms=_HOUR_MS, labels=labels)) is None:
            return None
        session = {"session_id": opened.session_id, "session_secret": opened.session_secret}
        locks = [{"name": f"{NAME}/{number}/{nth:0400}", "mode": "LOCK_MODE_EXCLUSIVE"} for nth in range(64)]
        operation = {"locks": locks, "value": b"v" * 1_000}
        if (answer := self._rpc.unless_full(LOCKS.Acquire, **session, serial=1, operation=operation)) is None:
            return None
        return session, {"name": answer.grants[0].name, "token": answer.grants[0].token}


def _together(call: Callable[[Any], Any], items: Iterable[Any]) -> list[Any]:
    with ThreadPoolExecutor(Locks.CALLERS) as threads:
        return list(threads.map(call, items))


def _pages(fetch: Callable[[str], Any]) -> Iterator[Any]:
    yield (page := fetch(""))
    while page.next_page_token:
        yield (page := fetch(page.next_page_token))
