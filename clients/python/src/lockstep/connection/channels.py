"""The one place that opens connections to nodes, and proves who the client is.

Invariant: there is one connection per node. Files are read again while the client runs, so new certificates and tokens
need no restart; connections that were opened with the old ones go on.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import Any

import grpc

from lockstep.connection import clock, fork
from lockstep.connection.credentials import Credentials
from lockstep.errors import ClosedError, InvalidArgumentError

__all__ = ["Channels"]


# How long certificates are used before they are read again: they are renewed days before they expire.
_FILES_AGE = 10.0
# Largest answer that is accepted: a page of 1,000 locks with 100 waiters each is about 16 MB.
_MAX_ANSWER_BYTES = 32 * 1024 * 1024
_OPTIONS = [
    # How soon a node that vanished without closing its connections is noticed.
    ("grpc.keepalive_time_ms", 1_000),
    ("grpc.keepalive_timeout_ms", 1_500),
    ("grpc.http2.ping_timeout_ms", 1_500),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # This is also how long one attempt to connect may take: with TLS, three round trips to a node that may be busy.
    ("grpc.min_reconnect_backoff_ms", 8_000),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # Which node to ask, and what to repeat, is decided here.
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", _MAX_ANSWER_BYTES),
]


class _Fresh[T]:
    """What files say, read again after a while."""

    def __init__(self, read: Callable[[], T], age: float) -> None:
        self._age = age
        self._read = read
        self._value = read()
        self._since = clock.now()

    def get(self) -> T:
        if clock.now() - self._since >= self._age:
            # While files are being replaced, the old ones may still be good.
            with contextlib.suppress(OSError, InvalidArgumentError):
                self._value = self._read()
            self._since = clock.now()
        return self._value


class Channels:
    """The connections of a client, opened when first used."""

    def __init__(self, credentials: Credentials) -> None:
        """Read the files, so that a mistake in them shows at once."""
        self._tls = _Fresh(credentials.tls, _FILES_AGE)
        # For every call: a token may be revoked as soon as its file has the next one.
        self._metadata = _Fresh(credentials.metadata, 0)
        self._open: dict[str, tuple[Any, grpc.aio.Channel]] = {}
        self._replaced: list[grpc.aio.Channel] = []
        self._is_closed = False
        self._process = os.getpid()
        self._loop = asyncio.get_running_loop()
        self.has_token_file = credentials.token_file is not None
        self.grpc = fork.grpc_for(self)
        """The module that the connections, and their errors, are of."""

    @property
    def is_inherited(self) -> bool:
        """True if they belong to the process that forked this one."""
        return self._process != os.getpid()

    def check(self) -> None:
        """Raise an error if they cannot be used any more."""
        if self._is_closed:
            raise ClosedError("the client is closed: connect again")
        if self.is_inherited:
            raise RuntimeError(fork.FORKED)

    def check_loop(self) -> None:
        """Raise an error on another event loop than the client's, where no answer would ever come."""
        if self.is_inherited:
            raise RuntimeError(fork.FORKED)
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("this client belongs to another event loop: connect in each, or use the blocking client")

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """What every call carries."""
        return self._metadata.get()

    def to(self, address: str) -> grpc.aio.Channel:
        """The connection to a node."""
        self.check()
        self.check_loop()
        tls = self._tls.get()
        present = self._open.get(address)
        if present is not None:
            if present[0] == tls:
                return present[1]
            # Streams in use keep it. There are as many as certificates were replaced, so one in months.
            self._replaced.append(present[1])
        if tls is None:
            channel = self.grpc.aio.insecure_channel(address, options=_OPTIONS)
        else:
            channel = self.grpc.aio.secure_channel(address, self.grpc.ssl_channel_credentials(*tls), options=_OPTIONS)
        self._open[address] = (tls, channel)
        return channel

    async def close(self) -> None:
        """Close all connections. gRPC ends its threads once nothing refers to a channel."""
        self._is_closed = True
        channels = [*self._replaced, *(channel for _, channel in self._open.values())]
        self._replaced, self._open = [], {}
        for channel in channels:
            await channel.close()
