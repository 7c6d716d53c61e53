"""One address in front of several nodes, as a Kubernetes Service gives. It needs only the standard library.

Invariant: bytes pass unchanged, so TLS ends at the nodes. An open connection stays with its node.
"""

import contextlib
import itertools
import socket
import threading
from collections.abc import Callable, Sequence


class Balancer:
    """Gives each connection to the next node that is ready.

    If none is, any node gets it: on a loaded machine, all probes may time out together.
    """

    def __init__(self, addresses: Sequence[str], is_ready: Callable[[int], bool]) -> None:
        self._addresses = addresses
        self._is_ready = is_ready
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            for turn in itertools.count():
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client, turn), daemon=True).start()

    def _connect(self, turn: int) -> socket.socket:
        count = len(self._addresses)
        for at in sorted(range(count), key=lambda at: (not self._is_ready(at), (at - turn) % count)):
            host, port = self._addresses[at].split(":")
            with contextlib.suppress(ConnectionError):
                return socket.create_connection((host, int(port)))
        raise ConnectionRefusedError("no node listens")

    def _serve(self, client: socket.socket, turn: int) -> None:
        with client, contextlib.suppress(OSError), self._connect(turn) as node:
            # A thread for each direction, because either side may write much before it reads.
            requests = threading.Thread(target=_copy, args=(client, node), daemon=True)
            requests.start()
            _copy(node, client)
            requests.join()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)
