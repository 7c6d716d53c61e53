"""Starts the programs under test.

Invariant: none outlives its block, nor do its children.
"""

import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import redis
from cluster import until
from deployment import Deployment, User

HERE = Path(__file__).resolve().parent
# Seconds for a reply, on a loaded machine.
REPLY_LIMIT = 180
# With this path it prefers the newer Sidekiq, which `prepare` has unpacked.
RUBY_WITH_SIDEKIQ_7 = [
    "env",
    f"GEM_PATH={os.environ['REDIS_PROGRAMS']}/trixie/usr/share/rubygems-integration/all:",
    "ruby",
]


def access(cluster: Deployment, user: User, address: str) -> dict[str, str]:
    """The variables that a program needs. Python, Ruby, PHP and Go all read SSL_CERT_FILE."""
    ca = str(cluster.ca)
    return {"REDIS_URL": f"rediss://default:{user.token}@{address}", "SSL_CERT_FILE": ca, "NODE_EXTRA_CA_CERTS": ca}


def connect(variables: Mapping[str, str]) -> redis.Redis:
    """A client with the access that a program has."""
    trust = {"ssl_ca_certs": variables["SSL_CERT_FILE"]} if "SSL_CERT_FILE" in variables else {}
    return redis.from_url(variables["REDIS_URL"], socket_timeout=REPLY_LIMIT, **trust)


@contextlib.contextmanager
def background(
    command: Sequence[str | Path], variables: Mapping[str, str], log: Path
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program in the directory of its log."""
    environment = {**os.environ, **variables, "PYTHONPATH": f"{HERE}:{os.environ['PYTHONPATH']}"}
    with log.open("ab") as out:
        streams = {"stdin": subprocess.PIPE, "stdout": out, "stderr": out}
        process = subprocess.Popen(command, cwd=log.parent, env=environment, process_group=0, **streams)
    with process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def start_redis(stack: contextlib.ExitStack, directory: Path) -> dict[str, str]:
    """Start a real Redis, and return the variables for its clients."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = str(listener.getsockname()[1])
    log = directory / "redis.log"
    stack.enter_context(background([os.environ["LOCKSTEP_REDIS_8"], "--bind", "127.0.0.1", "--port", port], {}, log))
    until("Redis listens", lambda: "Ready to accept" in log.read_text())
    return {"REDIS_URL": f"redis://127.0.0.1:{port}"}
