"""Sets up dead-letter queues for tests."""

import json
from collections.abc import Sequence
from typing import Any

from cluster import until

from sdk import counts


def arn(name: str) -> str:
    """Return a queue's ARN."""
    return f"arn:aws:sqs:us-east-1:000000000000:{name}"


def redrive_policy(dead: str) -> dict[str, str]:
    """Return the attribute that gives each message one receive."""
    return {"RedrivePolicy": json.dumps({"deadLetterTargetArn": arn(dead), "maxReceiveCount": 1})}


def create(sqs: Any, name: str, dead: str | None = None) -> str:
    """Create a queue of the type that its name says, and return the name."""
    fifo = {"FifoQueue": "true", "ContentBasedDeduplication": "true"} if name.endswith(".fifo") else {}
    sqs.create_queue(QueueName=name, Attributes=fifo | (redrive_policy(dead) if dead else {}))
    return name


def attribute(sqs: Any, queue: str, name: str) -> Any:
    """Return an attribute, or None."""
    return sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=[name]).get("Attributes", {}).get(name)


def length(sqs: Any, queue: str) -> int:
    """Count the visible messages."""
    return int(attribute(sqs, queue, "ApproximateNumberOfMessages"))


def send(sqs: Any, queue: str, bodies: Sequence[str], group: str = "g") -> None:
    """Send messages of one group."""
    entries = [{"Id": body, "MessageBody": body, "MessageGroupId": group} for body in bodies]
    for at in range(0, len(entries), 10):
        assert not sqs.send_message_batch(QueueUrl=queue, Entries=entries[at : at + 10]).get("Failed")


def fail(sqs: Any, queue: str, dead: str, bodies: Sequence[str]) -> None:
    """Send messages, and fail them until they are dead letters."""
    expected = length(sqs, dead) + len(bodies)
    send(sqs, queue, bodies)

    def are_dead() -> bool:
        sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, VisibilityTimeout=0)
        return length(sqs, dead) == expected

    until("the messages are dead letters", are_dead)


def drain(sqs: Any, queue: str) -> list[str]:
    """Receive and delete all messages, and return their bodies."""
    bodies = []

    def is_empty() -> bool:
        if messages := sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10).get("Messages"):
            bodies.extend(message["Body"] for message in messages)
            entries = [{"Id": one["MessageId"], "ReceiptHandle": one["ReceiptHandle"]} for one in messages]
            sqs.delete_message_batch(QueueUrl=queue, Entries=entries)
        # A message that came too late for this receive is in flight until the node has given it back.
        return not any(counts(sqs, queue))

    until(f"{queue} is empty", is_empty)
    return bodies
