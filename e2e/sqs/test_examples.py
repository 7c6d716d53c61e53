"""The programs in examples/sqs run as the manual says, with the rights that it gives them."""

import subprocess
import sys
from pathlib import Path
from typing import Any

from deployment import Deployment

import sdk
from programs import EXAMPLES, LIMIT, check_celery


def test_boto3(cluster: Deployment) -> None:
    environment = sdk.environment(cluster.user("orders", "queue use orders"))
    command = [sys.executable, "orders.py"]
    printed = subprocess.check_output(command, cwd=EXAMPLES, env=environment, text=True, timeout=LIMIT)
    assert sorted(printed.splitlines()) == [f"handled order {number}" for number in range(3)]


def test_celery(cluster: Deployment, tmp_path: Path) -> None:
    check_celery(cluster, sys.executable, tmp_path / "log")


def test_a_client_beside_aws_needs_only_the_mounted_secret(cluster: Deployment, sqs: Any, tmp_path: Path) -> None:
    user = cluster.user("uploads", "queue use uploads")
    environment = sdk.environment(user)
    for entry in ("AWS_ENDPOINT_URL_SQS", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        (tmp_path / entry).write_text(environment.pop(entry))
    environment |= dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"), "for-amazon")
    (tmp_path / "ca.crt").symlink_to(environment.pop("AWS_CA_BUNDLE"))
    subprocess.run([sys.executable, EXAMPLES / "beside_aws.py", tmp_path], env=environment, check=True, timeout=LIMIT)
    assert sdk.counts(sqs, "uploads") == [1, 0, 0]


def test_a_scaler_needs_only_the_right_to_read(cluster: Deployment, sqs: Any, name: str) -> None:
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    sqs.send_message(QueueUrl=url, MessageBody="x")
    assert sdk.counts(sdk.connect(cluster, cluster.user("keda", f"queue read {name}")), url) == [1, 0, 0]
