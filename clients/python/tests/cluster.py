"""A cluster of real nodes, which tests may break. It needs only the standard library.

Python's tests import it. Those of the Go client and the console run it as a program: see `main`.

Invariant: a signal goes only to a process that was started here and has not ended, and `stop` fails if a node has
panicked.
"""

import argparse
import contextlib
import http.client
import json
import os
import random
import re
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

NODES = 3
# A node that starts again may have to wait for an election and for a snapshot.
READY_LIMIT = 60.0
# Blocks of ports, each for a guard and six nodes. No outgoing connection gets them, so a node that starts again finds
# its own free. The Rust harness has those above.
_BLOCKS = range(8_192, 10_240, 32)
_PANIC = re.compile(r"^(.* (?:panicked at |has overflowed its stack).*)\n?(.*)", re.MULTILINE)


class NodePanicError(AssertionError):
    """A node's log has a panic."""


def program(name: str) -> Path:
    """A program of the build that is tested."""
    target = os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/lockstep/target")
    return Path(os.environ.get("LOCKSTEP_BIN", Path(target) / "checked")) / name


def until(what: str, condition: Callable[[], Any], limit: float = READY_LIMIT) -> Any:
    """Wait until a condition holds, and return what it gives."""
    give_up = time.monotonic() + limit
    while not (found := condition()):
        assert time.monotonic() < give_up, f"{what}: not within {limit} s"
        time.sleep(0.02)
    return found


class Cluster:
    """The nodes, numbered from 0. Ctrl-C does not reach `detached` ones. `front_ends` opens SQS and Redis ports.

    `settings` are variables without the prefix `LOCKSTEP_`. In their values, `{name}` stands for the node's name.
    """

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
        self._guard, self._ports = _reserve_ports(5 * nodes)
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

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self._processes.values()]

    def log(self, at: int) -> Path:
        return self.directory / f"node-{at + 1}.log"

    def command(self, _at: int) -> list[str | Path]:
        """What starts a node. A subclass may wrap it in a program that ends with `exec`."""
        return [program("lockstep-node"), "serve"]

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
            # Not the default, so that sessions, watches and deadlocks span shards.
            "LOCK_SHARDS": self._settings_of(at).get("SHARDS", "8"),
        }
        if self._front_ends:
            settings |= {"SQS_LISTEN": sqs, "REDIS_LISTEN": redis}
        environment = {f"LOCKSTEP_{key}": value for key, value in (settings | self._settings_of(at)).items()}
        with self.log(at).open("ab") as log:
            self._processes[at] = subprocess.Popen(
                self.command(at),
                env=os.environ | environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=self._detached,
            )

    def wait_ready(self) -> None:
        for at in self._processes:
            until(f"node-{at + 1} is ready (logs: {self.directory})", partial(self._is_ready, at))

    def signal(self, at: int, number: signal.Signals) -> None:
        self._processes[at].send_signal(number)
        if number == signal.SIGSTOP:
            # Its other threads run on until the one that takes the signal gets a core.
            os.waitid(os.P_PID, self._processes[at].pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def kill(self, at: int) -> None:
        """End a node as a power failure would."""
        self._processes[at].kill()
        self._processes[at].wait()

    def terminate(self, at: int) -> None:
        """Stop a node gracefully, as a rolling restart does."""
        self._processes[at].terminate()
        self._processes[at].wait(READY_LIMIT)

    def restart(self, at: int) -> None:
        self.start(at)
        self.wait_ready()

    def stop(self) -> None:
        """End all nodes, and raise `NodePanicError` if one has ever panicked. A second call does nothing."""
        for at in self._processes:
            self.kill(at)
        self._guard.close()
        started, self._processes = self._processes, {}
        panics = [
            f"a node panicked: {self.log(at)}: {found[1]} {found[2]}"
            for at in started
            if (found := _PANIC.search(self.log(at).read_text(errors="replace")))
        ]
        if panics:
            raise NodePanicError("\n".join(panics))

    def ctl(self, *arguments: str) -> str:
        """What `lockstepctl` says."""
        environment = os.environ | {"LOCKSTEP_ENDPOINTS": ",".join(self.endpoints)}
        command = [program("lockstepctl"), *arguments]
        return subprocess.run(command, env=environment, check=True, capture_output=True, text=True, timeout=60).stdout

    def _settings_of(self, at: int) -> dict[str, str]:
        return {key: value.replace("{name}", f"node-{at + 1}") for key, value in self._settings.items()}

    def _is_ready(self, at: int) -> bool:
        code = self._processes[at].poll()
        assert code is None, f"node-{at + 1} has exited with {code}: {self.log(at).read_text(errors='replace')[-2000:]}"
        connect: Callable[..., http.client.HTTPConnection] = http.client.HTTPConnection
        if tls := self._settings_of(at).get("TLS_DIR"):
            connect = partial(http.client.HTTPSConnection, context=ssl.create_default_context(cafile=f"{tls}/ca.crt"))
        try:
            with contextlib.closing(connect(self.http_addresses[at], timeout=1)) as connection:
                connection.request("GET", "/readyz")
                return connection.getresponse().status == http.client.OK
        except OSError, http.client.HTTPException:
            return False


def _reserve_ports(count: int) -> tuple[socket.socket, list[int]]:
    """Free ports, and a guard: while it listens, no other cluster takes them, even those of a node that is down."""
    assert count < _BLOCKS.step, "a block of ports is too small for so many nodes"
    for first in random.sample(_BLOCKS, len(_BLOCKS)):
        ports = list(range(first + 1, first + 1 + count))
        with contextlib.suppress(OSError), contextlib.ExitStack() as on_failure:
            guard = on_failure.enter_context(socket.create_server(("127.0.0.1", first)))
            for port in ports:
                socket.create_server(("127.0.0.1", port)).close()
            on_failure.pop_all()
            return guard, ports
    raise OSError(f"no block of ports is free between {_BLOCKS.start} and {_BLOCKS.stop}")


def main() -> None:
    """Start a cluster, and print its addresses and process ids as a line of JSON once it is ready.

    Then carry out one command for each line of the input, and answer `ok`: `kill N`, `start N`, `pause N`, `resume N`
    or `wait_ready`. The nodes end with the input, and so with the parent process. Exits with 1 if one has panicked.
    """
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("--front-ends", action="store_true", help="open the SQS and Redis ports")
    parser.add_argument("directory", type=Path, help="for data and logs")
    parser.add_argument("nodes", type=int)
    parser.add_argument("settings", nargs="*", metavar="SETTING=VALUE")
    asked = parser.parse_args()
    settings = dict(setting.split("=", 1) for setting in asked.settings)
    serve(lambda: Cluster(asked.directory, asked.nodes, settings, front_ends=asked.front_ends), lambda _: {})


def serve(start: Callable[[], Cluster], describe: Callable[[Any], dict[str, object]]) -> None:
    """Run a cluster for the parent process, as `main` says. `describe` adds to the line of JSON."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        _run_commands(start(), describe)
    except NodePanicError as panic:
        sys.exit(str(panic))


def _run_commands(cluster: Cluster, describe: Callable[[Any], dict[str, object]]) -> None:
    commands: dict[str, Callable[..., None]] = {
        "kill": cluster.kill,
        "start": cluster.start,
        "pause": partial(cluster.signal, number=signal.SIGSTOP),
        "resume": partial(cluster.signal, number=signal.SIGCONT),
        "wait_ready": cluster.wait_ready,
    }
    try:
        addresses = {"endpoints": cluster.endpoints, "http": cluster.http_addresses, "redis": cluster.redis_addresses}
        print(json.dumps(addresses | {"pids": cluster.pids} | describe(cluster)), flush=True)
        for line in sys.stdin:
            command, *nodes = line.split()
            commands[command](*map(int, nodes))
            print("ok", flush=True)
    finally:
        cluster.stop()


if __name__ == "__main__":
    main()
