"""Python programs that tests run as users do."""

import contextlib
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import Cluster
from deployment import Deployment, User

EXAMPLES = Path(__file__).parents[3] / "examples"


class Program:
    """An example that runs, in a process group of its own."""

    def __init__(self, environment: dict[str, str], log: Path, *arguments: str, **variables: str) -> None:
        self._log = log
        environment = os.environ | environment | variables | {"LOCKSTEP_ONLY_ENDPOINTS": "1"}
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-B", *arguments],
                cwd=EXAMPLES / "python",
                env=environment,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                bufsize=0,
                process_group=0,
            )

    def said(self, pattern: str) -> list[str]:
        return re.findall(pattern + "\n", self._log.read_text())

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(60) == 0
        assert "Traceback" not in self._log.read_text()

    def __enter__(self) -> Program:
        return self

    def __exit__(self, *_: object) -> None:
        with self.process:
            if self.process.poll() is None:
                os.killpg(self.process.pid, signal.SIGKILL)
        print(self._log.read_text()[-4_000:])  # shown after a failure


@contextlib.contextmanager
def killed(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.kill(node)
    try:
        yield
    finally:
        cluster.restart(node)


def options_of(deployment: Deployment, user: User) -> dict[str, Any]:
    """The arguments of `connect` beside the endpoint."""
    return {"authority": deployment.ca, "token_file": user.token_file, "only_endpoints": True, "request_timeout": 30}


def run(cluster: Cluster, source: str, *arguments: str) -> tuple[str, str]:
    """The output and the log of a script that succeeds."""
    environment = os.environ | {"LOCKSTEP_ENDPOINTS": ",".join(cluster.endpoints)}
    command = [sys.executable, "-c", source, *arguments]
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=100, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout, ran.stderr
