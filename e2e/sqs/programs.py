"""Runs the examples as their users do."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from cluster import until
from deployment import Deployment

import sdk

EXAMPLES = Path(__file__).resolve().parents[2] / "examples/sqs"
# Seconds for a program, on a loaded machine.
LIMIT = 120


@contextlib.contextmanager
def background(
    command: Sequence[str | Path], directory: Path, environment: Mapping[str, str], log: Path
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program, and in the end kill it with its children."""
    with log.open("wb") as out:
        process = subprocess.Popen(command, cwd=directory, env=environment, stdout=out, stderr=out, process_group=0)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def check_celery(cluster: Deployment, python: str | Path, log: Path) -> None:
    """Have a worker of greetings.py create its queue, run a task and delete it, with the rights of the manual."""
    environment = sdk.environment(cluster.user("celery", "queue use celery")) | {"PYTHONUNBUFFERED": "1"}
    command = [python, "-m", "celery", "--app", "greetings", "worker", "--concurrency", "1"]
    sqs = sdk.connect(cluster)
    try:
        with background(command, EXAMPLES, environment, log) as worker:
            subprocess.run([python, "greetings.py"], cwd=EXAMPLES, env=environment, check=True, timeout=LIMIT)
            until("the task runs", lambda: "hello, world" in log.read_text() or worker.poll() is not None, LIMIT)
            assert worker.poll() is None, "the worker has exited"
            until("the task is deleted", lambda: not any(sdk.counts(sqs, "celery")), LIMIT)
    finally:
        print(log.read_text())
        with contextlib.suppress(sqs.exceptions.QueueDoesNotExist):
            sqs.delete_queue(QueueUrl="celery")
