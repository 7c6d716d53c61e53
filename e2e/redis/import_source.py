"""A real Redis to import from, and a proxy that acts at a chosen point of an import."""

import contextlib
import os
import select
import shutil
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cluster import _reserve_ports, until


@contextlib.contextmanager
def redis_server(directory: Path) -> Iterator[list[str]]:
    """Yield its plain and its TLS address. Server and clients share the self-signed `tls.crt` and `tls.key`."""
    program, openssl = shutil.which(os.environ.get("LOCKSTEP_REDIS", "redis-server")), shutil.which("openssl")
    if not program or not openssl:
        pytest.skip("it needs Redis and openssl: set LOCKSTEP_REDIS")
    issue = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=redis -keyout tls.key -out tls.crt"
    subprocess.run([openssl, *issue.split()], cwd=directory, check=True, capture_output=True)
    guard, ports = _reserve_ports(2)
    options = f"""--bind 127.0.0.1 --port {ports[0]} --tls-port {ports[1]} --databases 80 --logfile log
        --tls-cert-file tls.crt --tls-key-file tls.key --tls-ca-cert-file tls.crt --tls-protocols TLSv1.2"""
    log = directory / "log"
    with guard, subprocess.Popen([program, *options.split(), "--save", ""], cwd=directory) as server:
        try:
            until("Redis is ready", lambda: log.exists() and "Ready to accept" in log.read_text())
            yield [f"127.0.0.1:{port}" for port in ports]
        finally:
            server.kill()


@contextlib.contextmanager
def interfering(address: str, command: bytes, nth: int, act: Callable[[], object]) -> Iterator[str]:
    """Yield a proxy's URL. It calls `act` before the nth request with `command`; a `ConnectionError` disconnects."""
    host, port = address.split(":")
    seen = 0

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            nonlocal seen
            with socket.create_connection((host, int(port))) as redis, contextlib.suppress(ConnectionError):
                while True:
                    ready = select.select([self.request, redis], [], [])[0][0]
                    if not (data := ready.recv(1 << 20)):
                        return
                    if ready is not redis and command in data and (seen := seen + 1) == nth:
                        act()
                    (self.request if ready is redis else redis).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.02,)).start()
        try:
            yield f"redis://127.0.0.1:{proxy.server_address[1]}/0"
        finally:
            proxy.shutdown()
    assert seen >= nth, "the import never got there"
