"""Redis commands in bulk. A batch is encoded once, and sent for one page of keys after another.

Invariant: a batch is `DONE` only if every reply is the expected one. A wrong reply raises `AssertionError`.
"""

import base64
import enum
import hashlib
import io
import socket
import ssl
from collections.abc import Iterable
from typing import Any

from wire import Word, encode

Command = tuple[Word, ...]
Exchange = tuple[Command, Any]
"""A command and its expected reply. Simple strings and errors are `str` with their mark, and bulk strings `bytes`."""

ANY = "_"
"""Expects any reply but an error."""
PAGE = b"@" * 8
"""In a batch, this stands for the name of a page: a letter, and its number."""
NUMBER = b"#" * 7
"""This stands for the number alone."""

# Every batch ends with a `PING` of this, so the replies need no parsing to find their end.
_END = b"end of the batch"
_TRANSIENT = ("-TRYAGAIN", "-ERR UNKNOWN_OUTCOME")
_NOISE = base64.b64encode(hashlib.shake_128(b"lockstep").digest(2 << 20))


class Outcome(enum.Enum):
    """What became of a batch. Unless it is `DONE`, any of its commands may have been applied."""

    DONE = enum.auto()
    REFUSED = enum.auto()
    IN_DOUBT = enum.auto()


def page_name(number: int) -> bytes:
    """What replaces `PAGE`."""
    return b"a%07d" % number


def value(nth: int, size: int) -> bytes:
    """A value that differs for each page and each `nth`, and that the nodes' storage cannot compress."""
    start = nth * size % (len(_NOISE) - size)
    return NUMBER + _NOISE[start : start + size - len(NUMBER)]


class Batch:
    """Commands that are sent together."""

    def __init__(self, exchanges: Iterable[Exchange]) -> None:
        """Encode them."""
        pairs = [*exchanges, (("PING", _END), _END)]
        self.request = b"".join(encode(*command) for command, _ in pairs)
        self.replies = b"".join(_encode_reply(reply) for _, reply in pairs)


class Connection:
    """A connection that opens at its first use, and again after a transient error."""

    def __init__(self, address: str, tls: ssl.SSLContext | None, greeting: list[Command], timeout: float) -> None:
        """`greeting` has the commands that log in and select a database."""
        self._address, self._tls, self._greeting, self._timeout = address, tls, greeting, timeout
        self._socket: socket.socket | None = None

    def run(self, batch: Batch, page: bytes = page_name(0)) -> Outcome:
        """Send a batch, and check its replies."""
        request, expected = (it.replace(PAGE, page).replace(NUMBER, page[1:]) for it in (batch.request, batch.replies))
        try:
            received = self._exchange(request)
        except OSError:
            self.close()
            return Outcome.IN_DOUBT
        if received == expected:
            return Outcome.DONE
        replies = _parse(received)
        if any(is_error(reply, *_TRANSIENT) for reply in replies):
            self.close()
            return Outcome.IN_DOUBT
        if any(is_error(reply, "-OOM") for reply in replies):
            return Outcome.REFUSED
        for got, wanted in zip(replies, _parse(expected), strict=True):
            assert got == wanted or (wanted == ANY and not is_error(got)), (
                f"expected {wanted!r:.200}, got {got!r:.200}, in the batch {request!r:.100}"
            )
        return Outcome.DONE

    def ask(self, *command: Word) -> list[Any]:
        """All replies to a command, errors included. Raises `OSError` if the node closes the connection."""
        try:
            return _parse(self._exchange(Batch([(command, ANY)]).request))[:-1]
        except OSError:
            self.close()
            raise

    def send(self, *command: Word) -> None:
        """Send a command, and leave its reply unread."""
        self.open().sendall(encode(*command))

    def skip_to(self, message: list[bytes]) -> None:
        """Read until a subscriber has this message. `ask` would hang if a message followed the end of its batch."""
        wanted, received = _encode_reply(message), bytearray()
        while wanted not in received:
            self._receive(received)

    def open(self) -> socket.socket:
        """Connect and log in, unless that is done. Raises `OSError` if the node refuses."""
        if self._socket is None:
            host, port = self._address.split(":")
            self._socket = socket.create_connection((host, int(port)), timeout=self._timeout)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._tls:
                self._socket = self._tls.wrap_socket(self._socket, server_hostname=host)
            greeting = Batch((command, "+OK") for command in self._greeting)
            if (received := self._exchange(greeting.request)) != greeting.replies:
                raise ConnectionRefusedError(received.decode(errors="replace"))
        return self._socket

    def close(self) -> None:
        """Disconnect."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _exchange(self, request: bytes) -> bytes:
        self.open().sendall(request)
        received = bytearray()
        while not received.endswith(_END + b"\r\n"):
            self._receive(received)
        return bytes(received)

    def _receive(self, received: bytearray) -> None:
        if not (data := self.open().recv(1 << 16)):
            raise ConnectionResetError(f"the connection was closed after {bytes(received[-200:])!r}")
        received.extend(data)


def is_error(reply: Any, *prefixes: str) -> bool:
    """Whether a reply is an error, with one of these prefixes if there are any."""
    return isinstance(reply, str) and reply.startswith(prefixes or "-")


def _encode_reply(reply: Any) -> bytes:
    if isinstance(reply, bytes):
        return b"$%d\r\n%s\r\n" % (len(reply), reply)
    if isinstance(reply, list):
        return b"*%d\r\n" % len(reply) + b"".join(map(_encode_reply, reply))
    return (b"$-1" if reply is None else b":%d" % reply if isinstance(reply, int) else reply.encode()) + b"\r\n"


def _parse(data: bytes) -> list[Any]:
    stream = io.BytesIO(data)

    def read() -> Any:
        line = stream.readline()[:-2]
        if line in (b"$-1", b"*-1"):
            return None
        match line[:1]:
            case b":":
                return int(line[1:])
            case b"$":
                return stream.read(int(line[1:]) + 2)[:-2]
            case b"*":
                return [read() for _ in range(int(line[1:]))]
        return line.decode(errors="replace")

    replies = []
    while stream.tell() < len(data):
        replies.append(read())
    return replies
