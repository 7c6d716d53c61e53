"""Starts the programs under test.

Invariant: none outlives its block, nor do its children.
"""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from deployment import Deployment, User

HERE = Path(__file__).resolve().parent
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
