"""What only FIFO queues do: a delayed message holds its group, and a receive can be repeated."""

from typing import Any

import pytest
from botocore.exceptions import ClientError
from cluster import until
from deployment import Deployment

import sdk
from test_delivery import create, delete, poll, send_group


def send(sqs: Any, queue: str, body: str, group: str) -> None:
    sqs.send_message(QueueUrl=queue, MessageBody=body, MessageGroupId=group, MessageDeduplicationId=body)


def bodies(messages: list[Any]) -> list[str]:
    return sorted(message["Body"] for message in messages)


def attempt(sqs: Any, queue: str, name: str, wait: int = 20, **options: Any) -> list[Any]:
    options |= {"ReceiveRequestAttemptId": name, "AttributeNames": ["All"], "MessageAttributeNames": ["All"]}
    return sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, WaitTimeSeconds=wait, **options).get(
        "Messages", []
    )


def test_a_delayed_message_holds_only_the_later_ones_of_its_group(cluster: Deployment, name: str) -> None:
    # One node, which knows each new delay at once.
    sqs = sdk.connect(cluster, node=0)
    queue = create(sqs, f"{name}.fifo")
    send(sqs, queue, "opened", "order")
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "8"})
    send(sqs, queue, "created", "order")
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "0"})
    send(sqs, queue, "paid", "order")
    received: list[str] = []
    while len(received) < 3:
        messages = poll(sqs, queue)
        received += [message["Body"] for message in messages]
        delete(sqs, queue, messages)
    assert received == ["opened", "created", "paid"]


@pytest.mark.parametrize("scope", ["queue", "messageGroup"])
def test_a_repeated_receive_gets_the_same_messages_at_any_node(cluster: Deployment, name: str, scope: str) -> None:
    nodes = [sdk.connect(cluster, node=node) for node in range(3)]
    queue = create(nodes[0], f"{name}.fifo", DeduplicationScope=scope)
    for number in range(8):
        send(nodes[0], queue, str(number), f"group-{number % 4}")
    first = attempt(nodes[0], queue, "first")
    assert first

    def by_body(messages: list[Any]) -> list[Any]:
        return sorted(messages, key=lambda message: message["Body"])

    for node in nodes:
        assert by_body(attempt(node, queue, "first")) == by_body(first)
    stranger = sdk.connect(cluster, cluster.user(name, f"queue use {queue}"))
    for sqs, other in [(nodes[1], "second"), (stranger, "first")]:
        assert not set(bodies(attempt(sqs, queue, other, 0))) & set(bodies(first))
    delete(nodes[2], queue, first)


def test_a_repeat_resets_the_timeout_and_a_change_ends_the_attempt(sqs: Any, name: str) -> None:
    queue = create(sqs, f"{name}.fifo")
    send_group(sqs, queue, 2)
    first = attempt(sqs, queue, "a")
    assert attempt(sqs, queue, "a", VisibilityTimeout=1) == first
    until("they are visible again", lambda: sdk.counts(sqs, queue) == [2, 0, 0])
    second = attempt(sqs, queue, "a")
    assert [it["Attributes"]["ApproximateReceiveCount"] for it in second] == ["2", "2"]
    sqs.change_message_visibility(QueueUrl=queue, ReceiptHandle=second[1]["ReceiptHandle"], VisibilityTimeout=600)
    assert attempt(sqs, queue, "a", 0) == []
    with pytest.raises(ClientError, match="ReceiveRequestAttemptId"):
        attempt(sqs, queue, "x" * 129)


def test_a_standard_queue_takes_an_attempt_id_without_effect(sqs: Any, name: str) -> None:
    sqs.send_message(QueueUrl=create(sqs, name), MessageBody="job")
    assert [bodies(attempt(sqs, name, "a", wait)) for wait in (20, 0)] == [["job"], []]
