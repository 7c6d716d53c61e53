"""Creating and deleting queues, their dead-letter policies, and what a send takes from its queue and its request."""

import json
import subprocess
from typing import Any

import pytest
from botocore.exceptions import ClientError
from cluster import until
from deployment import Deployment

import sdk
from dead_letters import arn, attribute, create, drain, fail, length, redrive_policy, send


def allow_policy(permission: str, *sources: str) -> dict[str, str]:
    arns = {"sourceQueueArns": [arn(source) for source in sources]} if sources else {}
    return {"RedriveAllowPolicy": json.dumps({"redrivePermission": permission} | arns)}


def test_the_right_to_use_creates_a_queue_and_changes_none(cluster: Deployment, sqs: Any, name: str) -> None:
    worker = sdk.connect(cluster, cluster.user(name, f"queue use {name}*"))
    create(worker, name, create(worker, f"{name}-dead"))
    with pytest.raises(ClientError, match="QueueAlreadyExists"):
        worker.create_queue(QueueName=name, Attributes={"DelaySeconds": "1"})
    for queue, dead in [(f"other-{name}", None), (f"{name}-2", create(sqs, f"dead-{name}"))]:
        with pytest.raises(ClientError, match="AccessDenied"):
            create(worker, queue, dead)


def test_a_native_name_with_a_dot_is_found_but_not_created(cluster: Deployment, sqs: Any, name: str) -> None:
    with pytest.raises(ClientError, match="InvalidParameterValue"):
        create(sqs, f"{name}.jobs")
    cluster.ctl("queue", "create", f"{name}.jobs")
    assert sqs.create_queue(QueueName=f"{name}.jobs")["QueueUrl"].endswith(f"/{name}.jobs")


def test_only_what_promises_missing_protection_is_refused(sqs: Any, name: str) -> None:
    harmless = {"KmsDataKeyReusePeriodSeconds": "600", "KmsMasterKeyId": "", "SqsManagedSseEnabled": "false"}
    sqs.create_queue(QueueName=name, Attributes=harmless)
    assert attribute(sqs, name, "KmsDataKeyReusePeriodSeconds") == "600"
    for key, value in [("SqsManagedSseEnabled", "true"), ("KmsMasterKeyId", "alias/aws/sqs"), ("Policy", "{}")]:
        with pytest.raises(ClientError, match=f"InvalidAttributeValue.*{key}"):
            sqs.create_queue(QueueName=f"{name}-2", Attributes={key: value})
        with pytest.raises(ClientError, match=f"InvalidAttributeValue.*{key}"):
            sqs.set_queue_attributes(QueueUrl=name, Attributes={key: value})


def test_the_allow_policy_binds_new_sources_in_every_protocol(cluster: Deployment, sqs: Any, name: str) -> None:
    dead, other, policy = f"{name}-dead", create(sqs, f"{name}-other"), allow_policy("byQueue", name)
    sqs.create_queue(QueueName=dead, Attributes=policy)
    sqs.create_queue(QueueName=dead, Attributes={key: text.replace(" ", "") for key, text in policy.items()})
    assert attribute(sqs, dead, "RedriveAllowPolicy") == policy["RedriveAllowPolicy"]
    create(sqs, name, dead)
    with pytest.raises(ClientError, match=r"InvalidParameterValue.*RedriveAllowPolicy"):
        sqs.set_queue_attributes(QueueUrl=other, Attributes=redrive_policy(dead))
    sqs.set_queue_attributes(QueueUrl=dead, Attributes=allow_policy("denyAll"))
    sqs.tag_queue(QueueUrl=name, Tags={"still": "changeable"})
    with pytest.raises(subprocess.CalledProcessError) as refused:
        cluster.ctl("queue", "create", f"{name}-native", "--dead-letter-queue", dead)
    assert "RedriveAllowPolicy" in refused.value.stderr
    for bad in [("some",), ("byQueue",), ("denyAll", name), ("byQueue", *"abcdefghijk")]:
        with pytest.raises(ClientError, match="InvalidAttributeValue"):
            sqs.set_queue_attributes(QueueUrl=dead, Attributes=allow_policy(*bad))
    sqs.set_queue_attributes(QueueUrl=dead, Attributes={"RedriveAllowPolicy": ""})
    assert attribute(sqs, dead, "RedriveAllowPolicy") is None
    sqs.set_queue_attributes(QueueUrl=other, Attributes=redrive_policy(dead))


def test_a_new_allow_policy_cannot_disable_a_redrive_policy(sqs: Any, name: str) -> None:
    dead = create(sqs, f"{name}-dead")
    create(sqs, name, dead)
    sqs.delete_queue(QueueUrl=dead)
    for policy in (allow_policy("denyAll"), allow_policy("byQueue", "other")):
        with pytest.raises(ClientError, match=f"RedriveAllowPolicy excludes {name},"):
            sqs.create_queue(QueueName=dead, Attributes=policy)
    sqs.create_queue(QueueName=dead, Attributes=allow_policy("byQueue", name))
    sqs.set_queue_attributes(QueueUrl=dead, Attributes=allow_policy("denyAll"))
    fail(sqs, name, dead, "a")


def test_a_dead_letter_queue_is_replaced_and_renamed(cluster: Deployment, sqs: Any, name: str) -> None:
    dead = create(sqs, f"{name}-dead")
    create(sqs, name, dead)
    with pytest.raises(ClientError, match="AccessDenied"):
        sdk.connect(cluster, cluster.user(name, f"queue admin {dead}")).delete_queue(QueueUrl=dead)
    sqs.delete_queue(QueueUrl=dead)
    assert attribute(sqs, name, "RedrivePolicy") == redrive_policy(dead)["RedrivePolicy"]
    send(sqs, name, ["kept"])
    for _ in range(3):
        until("it comes again", lambda: sqs.receive_message(QueueUrl=name, VisibilityTimeout=0).get("Messages"))
    assert drain(sqs, name) == ["kept"]
    fail(sqs, name, create(sqs, dead), ["replaced"])

    sqs.delete_queue(QueueUrl=dead)
    renamed = create(sqs, f"{name}-renamed")
    sqs.set_queue_attributes(QueueUrl=name, Attributes=redrive_policy(renamed))
    create(sqs, dead)
    fail(sqs, name, renamed, ["renamed"])


@pytest.mark.parametrize(
    "old", [{"DelaySeconds": "300"}, {"MaximumMessageSize": "1024"}, {"ContentBasedDeduplication": "false"}], ids=min
)
def test_no_node_sends_by_the_settings_of_a_deleted_queue(cluster: Deployment, name: str, old: dict[str, str]) -> None:
    name, nodes = f"{name}.fifo", [sdk.connect(cluster, node=node) for node in range(3)]
    nodes[0].create_queue(QueueName=name, Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"} | old)
    assert [length(node, name) for node in nodes] == [0, 0, 0]
    nodes[0].delete_queue(QueueUrl=name)
    create(nodes[0], name)
    for at, node in enumerate(nodes):
        node.send_message(QueueUrl=name, MessageBody=str(at) * 2_000, MessageGroupId="g")
    assert length(nodes[0], name) == 3


def test_a_send_keeps_its_trace_and_takes_what_clients_add_without_effect(
    cluster: Deployment, sqs: Any, name: str
) -> None:
    own = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=own"}}
    entries = [
        {"Id": "a", "MessageBody": "a", "Colour": None},
        {"Id": "b", "MessageBody": "b", "MessageSystemAttributes": own},
    ]
    body = json.dumps({"QueueUrl": create(sqs, name), "Entries": entries, "AttributeName.1": "All"})
    headers = {"X-Amz-Target": "AmazonSQS.SendMessageBatch", "X-Amzn-Trace-Id": "Root=header"}
    assert sdk.request(cluster, body.encode(), headers)[0] == 200
    options = {"QueueUrl": name, "AttributeNames": ["AWSTraceHeader"], "WaitTimeSeconds": 20}
    messages = [sqs.receive_message(**options)["Messages"][0] for _ in entries]
    traces = {one["Body"]: one["Attributes"]["AWSTraceHeader"] for one in messages}
    assert traces == {"a": "Root=header", "b": "Root=own"}
