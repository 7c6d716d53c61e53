"""The programs in examples/sqs run as the manual says."""

import os
import signal
import subprocess
import sys
from pathlib import Path

from cluster import Cluster, until

import sdk

EXAMPLES = Path(__file__).resolve().parents[2] / "examples/sqs"


def environment(cluster: Cluster) -> dict[str, str]:
    variables = sdk.environment(cluster.sqs_addresses[0])
    return variables | {"AWS_ENDPOINT_URL_SQS": variables["AWS_ENDPOINT_URL"], "PYTHONUNBUFFERED": "1"}


def run(cluster: Cluster, program: str) -> str:
    command = [sys.executable, program]
    return subprocess.check_output(command, cwd=EXAMPLES, env=environment(cluster), text=True, timeout=120)


def test_boto3(cluster: Cluster) -> None:
    assert sorted(run(cluster, "orders.py").splitlines()) == [f"handled order {number}" for number in range(3)]


def test_celery(cluster: Cluster, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "celery", "--app", "greetings", "worker", "--concurrency", "1"]
    with (tmp_path / "log").open("wb") as log:
        worker = subprocess.Popen(
            command, cwd=EXAMPLES, env=environment(cluster), stdout=log, stderr=log, process_group=0
        )
    try:
        run(cluster, "greetings.py")
        until("the task runs", lambda: "hello, world" in (tmp_path / "log").read_text(), 120)
    finally:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
