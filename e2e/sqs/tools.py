"""Tests with several releases of Celery, two of the AWS CLI, the AWS SDKs for Java and Go, and OpenTofu.

`make e2e-sqs-tools` runs them. SQS_TOOLS names the directory that prepare-tools has filled.
"""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from cluster import until
from deployment import Deployment

import failover
import sdk
from programs import EXAMPLES, LIMIT, check_celery

TOOLS = Path(os.environ["SQS_TOOLS"])
CLIS = {"debian": Path("/usr/bin/aws"), "current": TOOLS / "conda/bin/aws"}
# Seconds. The provider watches each queue for a minute or two after it has changed or deleted it.
TOFU_LIMIT = 900


@pytest.mark.parametrize("release", ["5.3", "5.4", "5.5", "5.6", "newest"])
def test_celery(cluster: Deployment, release: str, tmp_path: Path) -> None:
    check_celery(cluster, TOOLS / f"celery-{release}/bin/python", tmp_path / "log")


@pytest.mark.parametrize("release", CLIS)
def test_aws_cli(cluster: Deployment, sqs: Any, release: str, name: str) -> None:
    environment = sdk.environment(cluster.user(name, f"queue use {name}*"))

    def aws(action: str, error: str = "", **options: Any) -> Any:
        command = [CLIS[release], "--endpoint-url", environment["AWS_ENDPOINT_URL_SQS"], "sqs", action]
        for option, value in options.items():
            command += [f"--{option.replace('_', '-')}", value if isinstance(value, str) else json.dumps(value)]
        ended = subprocess.run(command, env=environment, check=False, capture_output=True, text=True, timeout=LIMIT)
        assert (ended.returncode != 0, error in ended.stderr) == (bool(error), True), ended.stderr
        return json.loads(ended.stdout or "{}")

    fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true", "VisibilityTimeout": "600"}
    dead = aws("create-queue", queue_name=f"{name}-dead.fifo", attributes=fifo)["QueueUrl"]
    arn = aws("get-queue-attributes", queue_url=dead, attribute_names="All")["Attributes"]["QueueArn"]
    policy = {"RedrivePolicy": json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})}
    url = aws("create-queue", queue_name=f"{name}.fifo", attributes=fifo | policy, tags="team=a")["QueueUrl"]
    assert aws("list-queues")["QueueUrls"] == [dead, url]
    assert aws("list-queue-tags", queue_url=url)["Tags"] == {"team": "a"}

    bodies = ["<a> & 'b' + é\r\n", "second"]
    attributes = {"colour": {"DataType": "String", "StringValue": "red"}}
    common = {"MessageGroupId": "g", "MessageAttributes": attributes}
    entries = [common | {"Id": str(at), "MessageBody": body} for at, body in enumerate(bodies)]
    aws("send-message-batch", queue_url=url, entries=entries)
    poll = {"queue_url": url, "max_number_of_messages": 10, "wait_time_seconds": 20, "message_attribute_names": "All"}
    first, second = aws("receive-message", **poll)["Messages"]
    assert [first["Body"], second["Body"], first["MessageAttributes"]] == [*bodies, attributes]
    aws("delete-message", queue_url=url, receipt_handle=first["ReceiptHandle"])
    aws("change-message-visibility", queue_url=url, receipt_handle=second["ReceiptHandle"], visibility_timeout=0)
    until("the second message is a dead letter", lambda: sdk.counts(sqs, dead) == [1, 0, 0])
    aws("get-queue-url", "NonExistentQueue", queue_name=f"{name}-missing")
    aws("delete-queue", "AccessDenied", queue_url=url)

    environment = sdk.environment(cluster.user(name, f"queue admin {name}*"))
    # Debian's is older than this action.
    if release == "current":
        aws("start-message-move-task", source_arn=arn)
        assert [message["Body"] for message in aws("receive-message", **poll)["Messages"]] == ["second"]
    aws("delete-queue", queue_url=url)
    assert aws("list-queues")["QueueUrls"] == [dead]


def test_sdk_for_java(cluster: Deployment, name: str, tmp_path: Path) -> None:
    # This SDK ignores AWS_CA_BUNDLE.
    store, password = tmp_path / "truststore", "changeit"
    trust = ["keytool", "-importcert", "-noprompt", "-file", cluster.ca, "-keystore", store, "-storepass", password]
    subprocess.run(trust, check=True)
    java = ["java", f"-Djavax.net.ssl.trustStore={store}", f"-Djavax.net.ssl.trustStorePassword={password}"]
    failover.check(
        cluster, [*java, "--class-path", f"{TOOLS}/classes:{TOOLS}/jars/*", "JavaSdk"], name, tmp_path / "log"
    )


def test_sdk_for_go(cluster: Deployment, name: str, tmp_path: Path) -> None:
    failover.check(cluster, [TOOLS / "go-sdk"], name, tmp_path / "log")


def test_opentofu(cluster: Deployment, sqs: Any, name: str, tmp_path: Path) -> None:
    environment = sdk.environment(cluster.user("tofu", "queue admin shop-*"))
    environment |= {"TF_VAR_endpoint": environment["AWS_ENDPOINT_URL_SQS"], "HOME": str(tmp_path)}

    def tofu(*arguments: str) -> None:
        command = [TOOLS / "conda/bin/tofu", *arguments, "-no-color", "-input=false"]
        subprocess.run(command, cwd=tmp_path, env=environment, check=True, timeout=TOFU_LIMIT)

    example = (EXAMPLES / "queues.tf").read_text()
    (tmp_path / "queues.tf").write_text(example)
    # With this option it asks no registry.
    tofu("init", f"-plugin-dir={next((TOOLS / 'conda').rglob('registry.terraform.io')).parent}")
    for dead in ("shop-dead", "shop-renamed"):
        (tmp_path / "queues.tf").write_text(example.replace("shop-dead", dead))
        tofu("apply", "-auto-approve")
        tofu("plan", "-detailed-exitcode")
        [source] = sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"]
        policy = sqs.get_queue_attributes(QueueUrl=source, AttributeNames=["RedrivePolicy"])["Attributes"]
        with pytest.raises(ClientError, match="InvalidParameterValue"):
            sqs.create_queue(QueueName=name, Attributes=policy)
    # KEDA has the same SDK, and keda.yaml has it trust the CA in this way.
    environment["SSL_CERT_DIR"] = str(Path(environment.pop("AWS_CA_BUNDLE")).parent)
    tofu("destroy", "-auto-approve")
    assert not sqs.list_queues(QueueNamePrefix="shop-").get("QueueUrls")
