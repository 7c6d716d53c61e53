"""Transactions: conditions on several keys, and operations that take effect together.

Invariant: a transaction is sent again only if it has surely changed nothing.
"""

import math
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, NoReturn, Self

from lockstep.arguments import WrongTypeError, as_bytes, integer
from lockstep.caches.entry import Entry, Version, Written, entry_of, version_of
from lockstep.caches.fence import HasToken, fence_of
from lockstep.caches.options import condition_of, lifetime_of
from lockstep.connection import clock
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, cache
from lockstep.errors import UnknownOutcomeError, UnreachableError

__all__ = ["Transacted", "Transaction", "commit"]


class Transaction:
    """What `Cache.transact` carries out: all conditions are checked, then the operations run in order.

    Each method adds a step and returns the transaction. TTLs are as in `Cache`.
    """

    def __init__(self) -> None:
        """Begin without steps."""
        self._conditions: list[Any] = []
        self._operations: list[Any] = []
        self._fence: Any = None

    def fence(self, lock: HasToken) -> Self:
        """Have it refused with `STALE_TOKEN` unless this lock is still held. Another call replaces the fence."""
        self._fence = fence_of(lock)
        return self

    def if_absent(self, key: bytes | str) -> Self:
        """Only if the key has no value."""
        return self._only_if(key, condition_of(absent=True))

    def if_present(self, key: bytes | str) -> Self:
        """Only if the key has a value."""
        return self._only_if(key, condition_of(present=True))

    def if_version(self, key: bytes | str, version: Version) -> Self:
        """Only if the key has a value of this version."""
        return self._only_if(key, condition_of(version=version))

    def if_value(self, key: bytes | str, value: bytes | str) -> Self:
        """Only if the key has this value."""
        return self._only_if(key, condition_of(value=value))

    def get(self, key: bytes | str) -> Self:
        """Read a key, as the operations before have left it."""
        return self._then(key, get={})

    def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        ttl: float | timedelta | None = None,
        ttl_if_new: float | timedelta | None = None,
        clear_ttl: bool = False,
    ) -> Self:
        """Give a key a value."""
        lifetime = lifetime_of(ttl, ttl_if_new, clear_ttl=clear_ttl)
        return self._then(key, put=cache.Put(value=as_bytes("a value", value), lifetime=lifetime))

    def delete(self, key: bytes | str) -> Self:
        """Delete a key."""
        return self._then(key, delete={})

    def increment(
        self,
        key: bytes | str,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        ttl_if_new: float | timedelta | None = None,
        clear_ttl: bool = False,
    ) -> Self:
        """Add to a key. If its value is no number, the whole transaction is refused."""
        by = integer("by", by, -(1 << 63), (1 << 63) - 1)
        lifetime = lifetime_of(ttl, ttl_if_new, clear_ttl=clear_ttl)
        return self._then(key, increment=cache.Increment(by=by, lifetime=lifetime))

    def touch(self, key: bytes | str, ttl: float | timedelta | None) -> Self:
        """Change how long a key lives from now on; None or `math.inf` is for ever."""
        return self._then(key, touch=cache.Touch(lifetime=lifetime_of(math.inf if ttl is None else ttl)))

    def to_wire(self, namespace: str) -> Any:
        """The `TransactRequest`."""
        return cache.TransactRequest(
            namespace=namespace, conditions=self._conditions, operations=self._operations, fence=self._fence
        )

    def _only_if(self, key: bytes | str, condition: Any) -> Self:
        self._conditions.append(cache.KeyCondition(key=as_bytes("a key", key), condition=condition))
        return self

    def _then(self, key: bytes | str, **operation: Any) -> Self:
        self._operations.append(cache.Operation(key=as_bytes("a key", key), **operation))
        return self


@dataclass(frozen=True)
class Transacted:
    """What became of a transaction. It is true if the transaction took effect."""

    is_committed: bool
    failed_conditions: list[int]
    """Those that did not hold, counted from 0."""
    results: list[Entry | Written | int | None]
    """If it took effect: for each operation, what the method of `Cache` with its name returns."""

    def __bool__(self) -> bool:
        """Whether it took effect."""
        return self.is_committed


async def commit(nodes: Nodes, namespace: str, transaction: Transaction) -> Transacted:
    """Send a transaction, once."""
    if not isinstance(transaction, Transaction):
        raise WrongTypeError(f"transact takes a Transaction, not {type(transaction).__name__}")
    deadline = clock.now() + nodes.request_timeout

    def on_try() -> None:
        if clock.now() >= deadline:
            message = f"no node took it within {nodes.request_timeout:g} s: does a majority of the nodes run?"
            raise UnreachableError(message)

    def on_doubt() -> NoReturn:
        raise UnknownOutcomeError("the answer was lost: the transaction may have taken effect; read one of its keys")

    # A try that begins just before the deadline still gets a whole request timeout, or it would end in doubt.
    request, limit = transaction.to_wire(namespace), 2 * nodes.request_timeout
    answer = await nodes.call(CACHE.Transact, request, limit=limit, patience=math.inf, on_try=on_try, on_doubt=on_doubt)
    return Transacted(answer.committed, list(answer.failed_conditions), [_result(it) for it in answer.results])


def _result(result: Any) -> Entry | Written | int | None:
    match result.WhichOneof("result"):
        case "get":
            return entry_of(result.get)
        case "increment":
            return int(result.increment.value)
        case "put":
            return Written(result.put.written, version_of(result.put))
        case "delete":
            return Written(result.delete.deleted, version_of(result.delete))
        case _:
            return Written(result.touch.touched, version_of(result.touch))
