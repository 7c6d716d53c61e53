"""A real cluster of three nodes, which tests may break.

Invariant: a signal goes only to a process that was started here and has not ended.
"""

import os
import random
import signal
import socket
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

NODES = 3
# A node that starts again may have to wait for an election and for a snapshot.
READY_LIMIT = 60.0


def program(name: str) -> Path:
    """A program of the build that is tested."""
    target = os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/lockstep/target")
    return Path(os.environ.get("LOCKSTEP_BIN", Path(target) / "release")) / name


def until(what: str, condition: Callable[[], Any], limit: float = READY_LIMIT) -> Any:
    """Wait until a condition holds, and return what it gives."""
    give_up = time.monotonic() + limit
    while not (found := condition()):
        assert time.monotonic() < give_up, f"{what}: not within {limit} s"
        time.sleep(0.02)
    return found


class Cluster:
    """The nodes, numbered from 0. Ctrl-C does not reach `detached` ones. `front_ends` opens SQS and Redis ports."""

    def __init__(
        self,
        directory: Path,
        nodes: int = NODES,
        settings: Mapping[str, str] | None = None,
        *,
        detached: bool = False,
        front_ends: bool = False,
    ) -> None:
        self._detached = detached
        self.directory = directory
        self._front_ends = front_ends
        self._ports = _free_ports(5 * nodes)
        self._settings = settings or {}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._size = nodes
        try:
            for at in range(nodes):
                self.start(at)
            self.wait_ready()
        except BaseException:
            self.stop()
            raise

    @property
    def endpoints(self) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self._ports[: self._size]]

    @property
    def http_addresses(self) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self._ports[2 * self._size : 3 * self._size]]

    @property
    def sqs_addresses(self) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self._ports[3 * self._size : 4 * self._size]]

    @property
    def redis_addresses(self) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self._ports[4 * self._size :]]

    def start(self, at: int) -> None:
        client, peer, http, sqs, redis = (f"127.0.0.1:{port}" for port in self._ports[at :: self._size])
        peers = [f"127.0.0.1:{port}" for port in self._ports[self._size : 2 * self._size]]
        settings = {
            "NAME": f"node-{at + 1}",
            "DATA_DIR": str(self.directory / f"node-{at + 1}"),
            "CLIENT_LISTEN": client,
            "PEER_LISTEN": peer,
            "HTTP_LISTEN": http,
            "INITIAL_NODES": ",".join(peers),
            "REPLICATION_FACTOR": str(self._size),
        }
        if self._front_ends:
            settings |= {"SQS_LISTEN": sqs, "REDIS_LISTEN": redis}
        environment = {f"LOCKSTEP_{key}": value for key, value in {**settings, **self._settings}.items()}
        with (self.directory / f"node-{at + 1}.log").open("ab") as log:
            self._processes[at] = subprocess.Popen(
                [program("lockstep-node"), "serve"],
                env=os.environ | environment,
                stdout=log,
                stderr=log,
                start_new_session=self._detached,
            )

    def wait_ready(self) -> None:
        tls = self._settings.get("TLS_DIR")
        context = ssl.create_default_context(cafile=f"{tls}/ca.crt") if tls else None
        for at in self._processes:
            url = f"http{'s' if tls else ''}://{self.http_addresses[at]}/readyz"
            until(f"node-{at + 1} is ready (logs: {self.directory})", lambda url=url: _is_ok(url, context))

    def signal(self, at: int, number: signal.Signals) -> None:
        self._processes[at].send_signal(number)
        if number == signal.SIGSTOP:
            # Its other threads run on until the one that takes the signal gets a core.
            os.waitid(os.P_PID, self._processes[at].pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def kill(self, at: int) -> None:
        """End a node as a power failure would."""
        self._processes[at].kill()
        self._processes[at].wait()

    def restart(self, at: int) -> None:
        self.start(at)
        self.wait_ready()

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def ctl(self, *arguments: str) -> str:
        """What `lockstepctl` says."""
        environment = os.environ | {"LOCKSTEP_ENDPOINTS": ",".join(self.endpoints)}
        command = [program("lockstepctl"), *arguments]
        return subprocess.run(command, env=environment, check=True, capture_output=True, text=True, timeout=60).stdout


def _is_ok(url: str, context: ssl.SSLContext | None) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=1, context=context):
            return True
    except OSError:
        return False


def _free_ports(count: int) -> list[int]:
    """Ports that no outgoing connection gets, so that a node finds its own again."""
    while True:
        first = random.randrange(8_192, 10_240 - count)  # the Rust harness has those above
        sockets = [socket.socket() for _ in range(count)]
        try:
            for port, taken in enumerate(sockets, first):
                taken.bind(("127.0.0.1", port))
            return list(range(first, first + count))
        except OSError:
            continue
        finally:
            for taken in sockets:
                taken.close()
