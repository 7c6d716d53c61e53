"""Sending reads and writes.

Invariant: a write takes effect once, however often it is sent: it keeps its identity, and says when an earlier try
may have been carried out.
"""

import asyncio
import secrets
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any

from lockstep.caches.homes import Homes
from lockstep.caches.streams import Streams
from lockstep.connection import backoff, clock
from lockstep.connection.attempts import Begun
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import CACHE, Method, cache
from lockstep.errors import (
    ClosedError,
    LockstepError,
    RefusedError,
    UnknownOutcomeError,
    UnreachableError,
    given_up,
    in_doubt,
    refusal,
)

__all__ = ["Caller"]

# How long a write is tried, in seconds: the cluster remembers its identity for a minute.
_MAX_LIMIT = 45.0
# What a node takes in one request. A larger value travels alone.
_MAX_WRITES, _MAX_BYTES = 1_000, 1 << 20
# Fewer, because nobody knows beforehand how large their answer is.
_MAX_READS = 200
_EXECUTE_READS = replace(CACHE.Execute, only_reads=True)


class Caller:
    """Makes the calls of one client, and numbers its writes."""

    def __init__(self, nodes: Nodes) -> None:
        """Choose a random id."""
        self.nodes = nodes
        self._homes = Homes(nodes)
        self._streams = Streams(nodes)
        self._id = secrets.randbits(64) or 1
        self._serials = count(1)
        self._limit = min(nodes.request_timeout, _MAX_LIMIT)

    async def read(self, request: Any, *, at_own_node: bool) -> Any:
        """Read a key. A near cache can borrow it only `at_own_node`."""
        home = None if at_own_node else self._homes.of(request.namespace, request.key, writes=False)
        return await self._call(CACHE.Get, request, [], home)

    async def write(self, method: Method, request: Any) -> Any:
        """Write a key, once."""
        self._identify(request)
        home = self._homes.of(request.namespace, request.key, writes=True)
        answer = await self._call(method, request, [request], home)
        await self._homes.wrote(request.namespace, request.key)
        return answer

    async def write_one(self, namespace: str, operation: Any) -> Any:
        """Carry out a write that has no call of its own, and return its `OperationResult`."""
        self._identify(operation)
        return (await self._execute(namespace, [operation], self._homes.of(namespace, operation.key, writes=True)))[0]

    async def read_all(self, namespace: str, keys: Sequence[bytes], *, at_own_node: bool) -> dict[bytes, Any]:
        """Read different keys in few requests, and return a `GetResponse` for each."""
        found: dict[bytes, Any] = {}
        groups: dict[str | None, list[bytes]] = defaultdict(list)
        for key in keys:
            groups[None if at_own_node else self._homes.of(namespace, key, writes=False)].append(key)
        await _all(self._read_at(home, namespace, keys, found) for home, keys in groups.items())
        return found

    async def write_all(self, namespace: str, operations: Sequence[Any]) -> None:
        """Write different keys in few requests, each once. After an error, the other keys may be written."""
        groups: dict[str | None, list[Any]] = defaultdict(list)
        for operation in operations:
            groups[self._homes.of(namespace, operation.key, writes=True)].append(operation)
        written = asyncio.Event()
        try:
            await _all(self._write_at(home, namespace, group, written) for home, group in groups.items())
        except LockstepError as error:
            raise (in_doubt(error, "other keys may have been written") if written.is_set() else error) from None
        if operations:
            await self._homes.wrote(namespace, operations[-1].key)

    async def close(self) -> None:
        """End the streams, after the client's connections."""
        await self._streams.close()

    async def _call(self, method: Method, request: Any, writes: Sequence[Any], home: str | None) -> Any:
        """Make the call for one key, with its first attempt on a stream if there is one."""
        address = home or self.nodes.candidates()[0]
        pending = self._streams.submit(address, method, request, self._limit)
        if pending is None:
            return await self._send(method, request, writes, self._limit, home)
        with pending:
            await pending.changed
            if pending.answer is not None:
                self.nodes.outage.served()
                return pending.answer
            if pending.is_skipped and (left := pending.began + self._limit - clock.now()) > 0:
                return await self._send(method, request, writes, left, address)
            begun = Begun(address, pending.began, partial(self.nodes.outcome, address, pending.outcome))
            return await self._send(method, request, writes, self._limit, address, begun=begun)

    async def _read_at(self, home: str | None, namespace: str, keys: list[bytes], found: dict[bytes, Any]) -> None:
        size = _MAX_READS
        while batch := keys[:size]:
            try:
                results = await self._execute(namespace, [cache.Operation(key=key, get={}) for key in batch], home)
            except RefusedError as error:
                if not error.is_too_large or len(batch) == 1:
                    raise
                size = max(1, len(batch) // 8)
            else:
                found.update(zip(batch, (result.get for result in results), strict=True))
                del keys[:size]

    async def _write_at(
        self, home: str | None, namespace: str, operations: Sequence[Any], written: asyncio.Event
    ) -> None:
        for batch in _batches(operations):
            for operation in batch:
                self._identify(operation)
            await self._execute(namespace, batch, home, written.set)

    def _identify(self, write: Any) -> None:
        write.identity.client_id = self._id
        write.identity.serial = next(self._serials)

    async def _execute(
        self, namespace: str, operations: Sequence[Any], home: str | None, on_effect: Callable[[], None] = lambda: None
    ) -> list[Any]:
        """Carry out one batch, and repeat those of its operations that failed for now.

        `on_effect` is called once one of them may have been carried out.
        """
        results: list[Any] = [None] * len(operations)
        pending = dict(enumerate(operations))
        deadline, limit = clock.now() + self._limit, self._limit
        for failures in count(1):
            request = cache.ExecuteRequest(namespace=namespace, operations=pending.values())
            writes = [operation for operation in request.operations if operation.HasField("identity")]
            answer = await self._send(CACHE.Execute if writes else _EXECUTE_READS, request, writes, limit, home)
            if any(write.identity.is_repeat for write in writes) or not all(map(_is_refused, answer.results)):
                on_effect()
            pause = backoff.pause(failures)
            for at, operation, result in zip(list(pending), request.operations, answer.results, strict=True):
                if not result.HasField("failure"):
                    results[at] = result
                    del pending[at]
                    continue
                error = refusal(result.failure)
                if writes and error.is_in_doubt:
                    operation.identity.is_repeat = True
                pending[at], pause = operation, max(pause, error.retry_after)
                limit = deadline - clock.now() - pause
                if not error.is_transient or limit <= 0:
                    raise _outcome(given_up(error), [operation]) from None
            if not pending:
                break
            await asyncio.sleep(pause)
        return results

    async def _send(
        self,
        method: Method,
        request: Any,
        writes: Sequence[Any],
        limit: float,
        home: str | None,
        *,
        begun: Begun | None = None,
    ) -> Any:
        """Make a call. `writes` are those parts of the request that have an identity."""
        given_up = (clock.now() if begun is None else begun.sent) + limit

        def on_try() -> None:
            # A node that was stopped tells by it that the write comes too late. 0 would stand for the longest.
            patience_ms = max(1, round((given_up - clock.now()) * 1000))
            for write in writes:
                write.identity.patience_ms = patience_ms

        def on_doubt() -> None:
            for write in writes:
                write.identity.is_repeat = True

        try:
            return await self.nodes.call(
                method, request, limit=limit, first=home, on_try=on_try, on_doubt=on_doubt, begun=begun
            )
        except (UnreachableError, RefusedError) as error:
            raise _outcome(error, writes) from None
        except ClosedError as error:
            raise (in_doubt(error) if any(write.identity.is_repeat for write in writes) else error) from None


async def _all(calls: Iterable[Awaitable[None]]) -> None:
    """Wait for all, so that none goes on behind its caller's back. Of several errors, an unknown outcome counts."""
    errors = [error for error in await asyncio.gather(*calls, return_exceptions=True) if error is not None]
    if errors:
        raise min(errors, key=lambda error: not isinstance(error, UnknownOutcomeError))


def _outcome(error: UnreachableError | RefusedError, writes: Sequence[Any]) -> Exception:
    """The error to report: "nothing was done" only if no earlier try may have written."""
    is_repeat = any(write.identity.is_repeat for write in writes)
    if isinstance(error, UnreachableError):
        return UnknownOutcomeError(f"{error}; the key may have been written: read it") if is_repeat else error
    if error.reason == "OUTCOME_FORGOTTEN" or (error.is_transient and is_repeat):
        return UnknownOutcomeError(str(error))
    return in_doubt(error) if is_repeat and error.reason != "INVALID_ARGUMENT" else error


def _is_refused(result: Any) -> bool:
    return bool(result.HasField("failure")) and not refusal(result.failure).is_in_doubt


def _batches(operations: Sequence[Any]) -> Iterator[list[Any]]:
    batch: list[Any] = []
    size = 0
    for operation in operations:
        if batch and (len(batch) == _MAX_WRITES or size + operation.ByteSize() > _MAX_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(operation)
        size += operation.ByteSize()
    if batch:
        yield batch
