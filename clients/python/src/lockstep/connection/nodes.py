"""Which nodes there are, and how to ask them.

Invariant: any node serves any request, so what is known of the cluster decides only whom to ask first. Only requests
that are safe to repeat are made here, and each ends within its time limit.
"""

import asyncio
import math
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from typing import Any

import grpc

from lockstep.arguments import text
from lockstep.connection import backoff, clock
from lockstep.connection.attempts import Attempt, Attempts
from lockstep.connection.call import ATTEMPTS_PER_ROUND, Call, CallOptions
from lockstep.connection.channels import Channels
from lockstep.connection.deadline import ClusterClock
from lockstep.connection.outage import Outage
from lockstep.connection.request_ids import RequestIds
from lockstep.connection.ring import VERSION, Ring
from lockstep.connection.wire import CACHE, CLUSTER, LOCKS, Method, cluster
from lockstep.errors import (
    ClosedError,
    InvalidArgumentError,
    RefusedError,
    TokenLapseError,
    UnknownOutcomeError,
    UnreachableError,
    in_doubt,
    refusal_of_call,
)

__all__ = ["Nodes"]

_DEFAULT_PORT = 7400
# How long a connection is waited for before another node is asked, in seconds. It goes on connecting meanwhile.
_CONNECT_WAIT = 2.0
# How long an endpoint is waited for before the next one is tried as well, in seconds: what RFC 8305 recommends.
_HEAD_START = 0.25
# For how long a node that has failed is not preferred as a leader, in seconds.
_SUSPICION = 5.0
# How long advice is waited for, in seconds.
_ADVICE_LIMIT = 0.5
# If the event loop was blocked beyond a call's limit, its answer may be there unread. Seconds in which to find it.
_LAST_LOOK = 0.1
# A node that serves nothing answers on these streams too, so only their users can tell that an outage is over.
_ALWAYS_ANSWERED = (CLUSTER.WatchPlacement.path, CACHE.ExecuteStream.path, LOCKS.Sessions.path)
# The client can do without these streams, and says so. They then take no other stream's place under `limit_streams`.
_OPTIONAL = (CACHE.ExecuteStream.path, LOCKS.Sessions.path)
_OPTIONAL_STREAM = ("lockstep-optional-stream", "1")


class Nodes:
    """The nodes of one cluster."""

    def __init__(
        self, endpoints: list[str], channels: Channels, *, only_endpoints: bool, request_timeout: float
    ) -> None:
        """Know the endpoints; `follow` learns the other nodes."""
        self.request_timeout = request_timeout
        self.patience = request_timeout / ATTEMPTS_PER_ROUND
        """How long a node has at first to answer a new stream."""
        self.outage = Outage()
        self.check_loop = channels.check_loop
        self._channels = channels
        self._only_endpoints = only_endpoints
        self._request_ids = RequestIds()
        self._clock = ClusterClock()
        self._order: list[str] = []
        self._leaders: dict[int, str] = {}
        self._suspected: dict[str, float] = {}
        self.ring: Ring | None = None
        """None until a node has told, or if the client keeps to its endpoints."""
        self.set_endpoints(endpoints)
        self._contact: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._last = "no answer"

    def set_endpoints(self, endpoints: list[str]) -> None:
        """Ask these first from now on."""
        addresses = {_address(endpoint) for endpoint in _each(endpoints)}
        if not addresses:
            raise InvalidArgumentError("no endpoint is given: name at least one node as host:port")
        self._endpoints = sorted(addresses)
        others = [] if self._only_endpoints else [known for known in self._order if known not in self._endpoints]
        self._order = random.sample(self._endpoints, len(self._endpoints)) + others

    def check(self) -> None:
        """Raise an error if the client is closed, or of another process."""
        self._channels.check()

    def candidates(self) -> list[str]:
        """Every node, in the order in which to ask: it differs between clients, so that they spread.

        All requests of a client go to the first node for as long as it answers, because that then has the client's
        keys.
        """
        return list(self._order)

    def leader(self, shard: int) -> str | None:
        """The node that leads a shard, if there is a connection to it. If not, one is opened for the next time."""
        address = self._leaders.get(shard)
        if address is None or clock.now() < self._suspected.get(address, -math.inf) + _SUSPICION:
            return None
        state = self._channels.to(address).get_state(try_to_connect=True)
        return address if state is self._channels.grpc.ChannelConnectivity.READY else None

    def connection(self, address: str) -> object | None:
        """Stands for the connection to a node and the credentials of a call made now; None unless it is connected."""
        channel = self._channels.to(address)
        is_ready = channel.get_state() is self._channels.grpc.ChannelConnectivity.READY
        return (channel, self._channels.metadata()) if is_ready else None

    def suspect(self, address: str) -> None:
        """Ask a node last from now on."""
        self._suspected[address] = clock.now()
        if address in self._order:
            self._order.remove(address)
            self._order.append(address)

    async def first_contact(self) -> None:
        """Wait until a node has answered."""
        try:
            async with asyncio.timeout(self.request_timeout):
                await asyncio.shield(self._contact)
        except TimeoutError:
            message = f"no node answered within {self.request_timeout:g} s ({self._last})"
            raise UnreachableError(message) from None

    async def follow(self) -> None:
        """Learn for ever which nodes there are, from one node after another."""
        failures = 0
        await self._race()
        while True:
            address = self.candidates()[0]
            try:
                async for news in self.stream(address, CLUSTER.WatchPlacement, cluster.WatchPlacementRequest()):
                    self._learn(news)
                    failures = 0
            except RefusedError as error:
                self._last = f"{address}: {error}"
                if not error.is_transient and not self._contact.done():
                    self._contact.set_exception(error)
            self.suspect(address)
            failures += 1
            await asyncio.sleep(backoff.pause(failures))

    async def call(self, method: Method, request: Any, *, limit: float | None = None, **options: Any) -> Any:
        """Ask one node after another until one answers. `CallOptions` has the options."""
        return (await self.answered(method, request, CallOptions(limit or self.request_timeout, **options))).answer

    async def answered(self, method: Method, request: Any, options: CallOptions) -> Attempt:
        """As `call`, but return the attempt that was answered: a lease counts from when that one was sent."""
        attempts = None
        try:
            with self._request_ids.numbered(method) as numbered, self.attempts(numbered, request) as attempts:
                return await Call(self, method, attempts, options).run()
        except ClosedError as error:
            is_sent = options.begun is not None or (attempts is not None and attempts.has_sent)
            raise (in_doubt(error) if is_sent and not method.only_reads else error) from None

    def attempts(self, method: Method, request: Any) -> Attempts:
        """For a caller that decides by itself when to ask whom."""
        self.check()
        self.check_loop()
        return Attempts(lambda address, limit, on_send: self.ask(address, method, request, limit, on_send))

    async def delete(self, method: Method, request: Any, *, limit: float | None = None) -> bool:
        """Delete by name. False if a retry found the name gone, after an attempt whose answer was lost."""
        is_lost = asyncio.Event()
        try:
            await self.call(method, request, limit=limit, on_doubt=is_lost.set)
        except RefusedError as error:
            is_gone = error.reason in (
                "QUEUE_NOT_FOUND",
                "TOPIC_NOT_FOUND",
                "SCHEDULE_NOT_FOUND",
                "NAMESPACE_NOT_FOUND",
            )
            if is_gone and is_lost.is_set() and isinstance(error, UnknownOutcomeError):
                return False
            raise
        return True

    async def ask(
        self, address: str, method: Method, request: Any, limit: float, on_send: Callable[[], None] = lambda: None
    ) -> Any:
        """Ask one node once, within `limit` seconds. `UnreachableError` says that nothing was sent."""
        channel, deadline = self._channels.to(address), clock.now() + limit
        try:
            async with asyncio.timeout(min(limit, _CONNECT_WAIT)):
                await self._connected(channel)
        except TimeoutError, ConnectionError:
            self.check()
            self.suspect(address)
            self.outage.failed(f"{address}: no connection")
            raise UnreachableError(f"{address}: no connection") from None
        call = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        on_send()
        try:
            metadata = self._channels.metadata() + method.metadata
            if not method.only_reads:
                metadata += self._clock.metadata(deadline)
            answer = await call(request, timeout=deadline - clock.now(), metadata=metadata)
        except self._channels.grpc.aio.AioRpcError as error:
            refused = self._refusal(address, error)
            if not refused.reason:
                self.suspect(address)
            raise refused from None
        except asyncio.CancelledError:
            # That is how gRPC ends the calls of a channel that is closed.
            if (task := asyncio.current_task()) is not None and not task.cancelling():
                self.check()
            raise
        self.outage.served()
        return answer

    async def outcome(self, address: str, answer: Callable[[], Awaitable[Any]], limit: float) -> Any:
        """As `ask`, for a request that was sent on a stream."""
        try:
            async with asyncio.timeout(max(limit, _LAST_LOOK)):
                answered = await answer()
        except RefusedError as error:
            refused = error
        except TimeoutError:
            refused = RefusedError("Deadline Exceeded", code=grpc.StatusCode.DEADLINE_EXCEEDED)
        else:
            self.outage.served()
            return answered
        if refused.is_transient:
            self.outage.failed(f"{address}: {refused}", is_refusal=bool(refused.reason))
        if not refused.reason:
            self.suspect(address)
        raise refused

    async def advice(self, address: str, method: Method, request: Any) -> Any:
        """Ask what only saves time; None without an answer. A slow node is not suspected for that."""
        channel = self._channels.to(address)
        call = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        try:
            return await call(request, timeout=_ADVICE_LIMIT, metadata=self._channels.metadata())
        except self._channels.grpc.aio.AioRpcError:
            return None
        except asyncio.CancelledError:
            if (task := asyncio.current_task()) is not None and not task.cancelling():
                return None  # the channel was closed
            raise

    async def stream(
        self, address: str, method: Method, requests: Any, on_open: Callable[[], Awaitable[None]] | None = None
    ) -> AsyncGenerator[Any]:
        """The answers of a node to one request, or to those of a generator."""
        channel = self._channels.to(address)
        await self._await_connecting(address, channel)
        kind = channel.stream_stream if isinstance(requests, AsyncGenerator) else channel.unary_stream
        call = kind(method.path, method.request.SerializeToString, method.response.FromString)
        metadata = self._channels.metadata()
        answers = call(requests, metadata=(*metadata, _OPTIONAL_STREAM) if method.path in _OPTIONAL else metadata)
        try:
            # A call that fails at once has no headers.
            if on_open is not None and await answers.initial_metadata():
                await on_open()
            async for answer in answers:
                if method.path not in _ALWAYS_ANSWERED:
                    self.outage.served()
                yield answer
        except self._channels.grpc.aio.AioRpcError as error:
            raise self._refusal(address, error) from None
        finally:
            answers.cancel()

    async def _await_connecting(self, address: str, channel: Any) -> None:
        """Give up a node that is slow to connect. If connecting fails, the call that follows says why."""
        try:
            async with asyncio.timeout(_CONNECT_WAIT):
                await self._connected(channel)
        except ConnectionError:
            self.check()
        except TimeoutError:
            self.outage.failed(f"{address}: no connection")
            raise RefusedError("no connection", code=grpc.StatusCode.UNAVAILABLE) from None

    def _refusal(self, address: str, error: Any) -> RefusedError:
        refused = refusal_of_call(error)
        self._clock.hear(refused.metadata.get("clock", ""))
        if refused.reason == "UNAUTHENTICATED" and self._channels.has_token_file and self.outage.token_refused():
            refused = refusal_of_call(error, TokenLapseError)
        if refused.is_transient:
            self.outage.failed(f"{address}: {refused}", is_refusal=bool(refused.reason))
        return refused

    async def _race(self) -> None:
        """Put the endpoint first that connects first, so that a silent one costs no timeout."""
        attempts: dict[asyncio.Task[None], str] = {}
        untried = self.candidates()
        if len(untried) == 1:
            return
        try:
            while untried or attempts:
                if untried:
                    attempts[asyncio.create_task(self._connected(self._channels.to(untried[0])))] = untried[0]
                    del untried[0]
                done, _ = await asyncio.wait(attempts, timeout=_HEAD_START, return_when=asyncio.FIRST_COMPLETED)
                ended = {attempts.pop(attempt): attempt.exception() for attempt in done}
                if connected := [address for address, error in ended.items() if error is None]:
                    self._order.sort(key=lambda address: address not in connected)
                    return
        finally:
            for attempt in attempts:
                attempt.cancel()

    async def _connected(self, channel: Any) -> None:
        """Wait for a connection, but not for a node that is not there."""
        states = self._channels.grpc.ChannelConnectivity
        try:
            while (state := channel.get_state(try_to_connect=True)) is not states.READY:
                if state in (states.TRANSIENT_FAILURE, states.SHUTDOWN):
                    raise ConnectionError
                await channel.wait_for_state_change(state)
        except self._channels.grpc.aio.UsageError:  # it was closed meanwhile
            raise ConnectionError from None

    def _learn(self, news: Any) -> None:
        self._clock.hear(news.clock)
        # A node without a majority answers this too, and serves nothing else.
        if not self._contact.done() or any(shard.leader for shard in news.shards):
            self.outage.served()
        if not self._contact.done():
            self._contact.set_result(None)
        if self._only_endpoints:
            return
        present = {*self._endpoints, *(node.client_address for node in news.nodes)}
        # A node that is frozen or cut off soon leads no shard.
        leaders = {shard.leader for shard in news.shards}
        leading = {node.client_address for node in news.nodes if node.node_id in leaders}
        for address in present.difference(self._order):
            last = len(self._order)
            self._order.insert(random.randint(0, last) if address in leading else last, address)
        self._order = [address for address in self._order if address in present]
        self._suspected = {address: when for address, when in self._suspected.items() if address in present}
        addresses = {node.node_id: node.client_address for node in news.nodes}
        self._leaders = {shard.shard: addresses[shard.leader] for shard in news.shards if shard.leader in addresses}
        shards = max((shard.shard for shard in news.shards), default=0)
        if news.ring_version != VERSION or shards == 0:
            self.ring = None
        elif self.ring is None or self.ring.shards != shards:
            self.ring = Ring(shards)


def _each(endpoints: Iterable[Any]) -> Iterable[str]:
    """Single endpoints, of lists and of texts with commas."""
    for given in endpoints:
        for one in given if isinstance(given, list | tuple | set | frozenset) else [given]:
            yield from filter(str.strip, text("an endpoint", one).split(","))


def _address(endpoint: str) -> str:
    """Bring an endpoint to the form `host:port`."""
    address = endpoint.strip().removeprefix("http://").removesuffix("/")
    host, colon, port = address.rpartition(":")
    if not colon or address.endswith("]"):
        host, port = address, str(_DEFAULT_PORT)
    if not host or not (port.isdecimal() and 0 < int(port) < 1 << 16) or any(sign in host for sign in "/ @;"):
        raise InvalidArgumentError(f"endpoint {endpoint!r} is not an address: write host:port, such as 10.0.0.7:7400")
    return f"{host}:{port}"
