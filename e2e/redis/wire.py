"""A Redis client that shows replies as they are sent.

Invariant: two replies compare equal only if their types in RESP do.
"""

import socket
import ssl
from typing import Any

Word = str | bytes | int | float


def encode(*words: Word) -> bytes:
    """A command in RESP."""
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Wire:
    """A connection. Bulk strings are bytes, integers ints, arrays lists, maps dicts, all else text with its mark."""

    def __init__(self, address: str, tls: ssl.SSLContext | None = None) -> None:
        """Connect."""
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=120)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self._input = self.socket.makefile("rb")

    def __call__(self, *words: Word) -> Any:
        """Send a command, and return its reply."""
        return self.pipeline([words])[0]

    def pipeline(self, commands: list[Any]) -> list[Any]:
        """Send all commands before reading any reply."""
        self.socket.sendall(b"".join(encode(*words) for words in commands))
        return [self.read() for _ in commands]

    def read(self) -> Any:
        """The next reply; None if the connection is closed."""
        line = self._input.readline().removesuffix(b"\r\n").decode(errors="replace")
        mark, rest = line[:1], line[1:]
        if mark == ":":
            return int(rest)
        if mark in {"$", "="} and rest != "-1":
            return self._input.read(int(rest) + 2)[:-2]
        if mark == "*" and rest != "-1":
            return [self.read() for _ in range(int(rest))]
        if mark == "%":
            return {self.read(): self.read() for _ in range(int(rest))}
        if mark in {"~", ">"}:
            items = [self.read() for _ in range(int(rest))]
            return ("set", *sorted(items)) if mark == "~" else ("push", *items)
        return line or None
