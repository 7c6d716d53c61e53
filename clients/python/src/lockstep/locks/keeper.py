"""The keep-alives of a session.

Invariant: they wait for nothing else that the client does. On the stream they go before all operations. If the answer
is overdue, perhaps behind those to a burst of operations, they are sent as calls of their own too. Every answer counts,
from when its keep-alive was sent.
"""

import asyncio
import contextlib
from typing import Any

from lockstep.connection import backoff, clock
from lockstep.connection.call import CallOptions
from lockstep.connection.link import Link, Priority
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import SESSIONS, lock
from lockstep.errors import RefusedError, UnreachableError
from lockstep.locks.lease import Lease

__all__ = ["Keeper"]

# After so many seconds without an answer, the calls begin again with their first patience.
_CALL_LIMIT = 30.0


class Keeper:
    """Extends a lease, and gives up a stream that stays silent while a call is answered."""

    def __init__(self, nodes: Nodes, lease: Lease, request: Any) -> None:
        """`request` is the session's `KeepAliveRequest`."""
        self._nodes = nodes
        self._lease = lease
        self._request = request
        self._link: Link | None = None
        self._silent_since: float | None = None
        """Since when the stream owes the answer to a keep-alive, and has said nothing else either."""
        self._is_asking, self._is_confirmed = asyncio.Event(), asyncio.Event()

    def use(self, link: Link | None) -> None:
        """Begin a stream with a keep-alive; None while there is no stream."""
        self._link, self._silent_since = link, None
        if link is not None:
            self._ask()

    def hear(self, link: Link, message: Any) -> None:
        """Take any message of the stream."""
        link.expect_answer(None)
        if message.HasField("kept_alive"):
            link.has_served, self._silent_since = True, None
            self._confirm(min(message.kept_alive.nonce / 1000, clock.now()), message.kept_alive.ttl_ms)
        elif self._silent_since is not None:
            self._silent_since = clock.now()

    async def run(self) -> None:
        """Keep the session alive, until a refusal is raised."""
        while True:
            if not await _is_set_within(self._is_asking, self._lease.due - clock.now()):
                self._ask()
            if not await _is_set_within(self._is_confirmed, self._lease.patience):
                calling = asyncio.create_task(self._call())
                confirmed = asyncio.create_task(self._is_confirmed.wait())
                try:
                    await asyncio.wait([calling, confirmed], return_when=asyncio.FIRST_COMPLETED)
                    if calling.done():
                        calling.result()
                finally:
                    calling.cancel()
                    confirmed.cancel()

    def _ask(self) -> None:
        self._is_asking.set()
        self._is_confirmed.clear()
        if self._link is not None:
            now = clock.now()
            self._silent_since = self._silent_since or now
            # The node returns the nonce, so each answer says when its keep-alive was sent.
            self._link.send(lock.SessionRequest(keep_alive=lock.StreamKeepAlive(nonce=int(now * 1000))), Priority.FIRST)

    def _confirm(self, sent: float, ttl_ms: int) -> None:
        # One that comes too late, as after a pause of the process, revives nothing.
        if clock.now() < self._lease.ends:
            self._lease.confirm(sent, ttl_ms / 1000)
        self._is_asking.clear()
        self._is_confirmed.set()

    async def _call(self) -> None:
        """Ask other nodes, and that of the stream, until one confirms."""
        while True:
            own = None if self._link is None else self._link.address
            other = next((address for address in self._nodes.candidates() if address != own), None)
            options = CallOptions(_CALL_LIMIT, first=other, patience=self._lease.patience)
            try:
                attempt = await self._nodes.answered(SESSIONS.KeepAlive, self._request, options)
                break
            except (RefusedError, UnreachableError) as error:
                if isinstance(error, RefusedError) and not error.is_transient:
                    raise
            await asyncio.sleep(backoff.pause(1))
        self._confirm(attempt.sent, attempt.answer.ttl_ms)
        if self._link is not None and self._silent_since is not None:
            self._link.expect_answer(self._lease.patience, waited=clock.now() - self._silent_since)


async def _is_set_within(event: asyncio.Event, seconds: float) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            return await event.wait()
    return event.is_set()
