"""A TCP relay that can delay what its clients send, as a congested link does."""

import contextlib
import queue
import socket
import threading
import time
from pathlib import Path

from cluster import Cluster


class Relay:
    """Listens on a port of its own. Answers pass at once."""

    def __init__(self, target: str) -> None:
        self.delay = 0.0
        """Seconds for the bytes that come from now on."""
        host, port = target.split(":")
        self._target = host, int(port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._held: queue.Queue[None] = queue.Queue()
        threading.Thread(target=self._accept, daemon=True).start()

    def drain(self) -> None:
        """End the delay, and wait until all that was delayed has been delivered."""
        self.delay = 0
        self._held.join()

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(self._target) as node:
            for end in (client, node):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            chunks: queue.Queue[tuple[float, bytes]] = queue.Queue()
            threading.Thread(target=self._read, args=(client, chunks), daemon=True).start()
            threading.Thread(target=_answer, args=(node, client), daemon=True).start()
            data = None
            while data != b"":
                due, data = chunks.get()
                time.sleep(max(due - time.monotonic(), 0))
                with contextlib.suppress(OSError):
                    node.sendall(data)
                if due:
                    self._held.get()
                    self._held.task_done()
            node.shutdown(socket.SHUT_RDWR)

    def _read(self, client: socket.socket, chunks: queue.Queue[tuple[float, bytes]]) -> None:
        data = None
        while data != b"":
            try:
                data = client.recv(1 << 16)
            except OSError:
                data = b""
            if delay := self.delay:
                self._held.put(None)
            chunks.put((time.monotonic() + delay if delay else 0, data))


class RelayedCluster(Cluster):
    """Each node reaches each other one through a relay of its own."""

    def __init__(self, directory: Path) -> None:
        self.relays: dict[tuple[int, int], Relay] = {}
        super().__init__(directory, 3, {"SHARDS": "1"}, front_ends=True)

    def _settings_of(self, at: int) -> dict[str, str]:
        peers = dict(enumerate(f"127.0.0.1:{port}" for port in self._ports[3:6]))
        for to in peers.keys() - {to for source, to in self.relays if source == at}:
            self.relays[at, to] = Relay(peers[to])
        dial = ",".join(f"{peer}={self.relays[at, to].address}" for to, peer in peers.items())
        return super()._settings_of(at) | {"DIAL": dial}

    def stop(self) -> None:
        super().stop()
        for relay in self.relays.values():
            relay.close()


def _answer(node: socket.socket, client: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := node.recv(1 << 16):
            with contextlib.suppress(OSError):
                client.sendall(data)
        client.shutdown(socket.SHUT_WR)
