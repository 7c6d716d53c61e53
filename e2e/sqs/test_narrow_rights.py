"""The rights `publish`, `consume` and `redrive` each allow their own actions, and no others."""

import json
from typing import Any

import pytest
from botocore.exceptions import ClientError
from cluster import until
from deployment import Deployment

import sdk
from test_queues import receive


def test_each_user_does_only_its_part(cluster: Deployment, sqs: Any, name: str) -> None:
    dead = f"{name}-dead"
    sqs.create_queue(QueueName=dead)
    arn = sqs.get_queue_attributes(QueueUrl=dead, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    policy = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
    sqs.create_queue(QueueName=name, Attributes={"RedrivePolicy": policy})
    web, worker, support = (
        sdk.connect(cluster, cluster.user(f"{name}-{verb}", f"queue {verb} {queue}"), node=0)
        for verb, queue in [("publish", name), ("consume", name), ("redrive", dead)]
    )
    url = web.get_queue_url(QueueName=name)["QueueUrl"]
    web.send_message(QueueUrl=url, MessageBody="order")
    [message] = receive(worker, url)
    handle = {"QueueUrl": url, "ReceiptHandle": message["ReceiptHandle"]}
    for refused in [
        lambda: web.receive_message(QueueUrl=url),
        lambda: web.delete_message(**handle),
        lambda: worker.send_message(QueueUrl=url, MessageBody="forged"),
        lambda: worker.start_message_move_task(SourceArn=arn),
        lambda: support.receive_message(QueueUrl=dead),
        lambda: support.delete_queue(QueueUrl=dead),
        lambda: support.start_message_move_task(SourceArn=arn, DestinationArn=arn.removesuffix("-dead")),
    ]:
        with pytest.raises(ClientError, match="AccessDenied"):
            refused()

    with pytest.raises(ClientError, match=f"queue publish {name}"):
        support.send_message(QueueUrl=url, MessageBody="forged")

    def has_dead_letter() -> bool:
        assert "Messages" not in worker.receive_message(QueueUrl=url)
        counts = support.get_queue_attributes(QueueUrl=dead, AttributeNames=["All"])["Attributes"]
        return bool(counts["ApproximateNumberOfMessages"] == "1")

    worker.change_message_visibility(**handle, VisibilityTimeout=0)
    until("it is given up", has_dead_letter)
    support.start_message_move_task(SourceArn=arn)
    [again] = receive(worker, url)
    assert again["Body"] == "order"
    worker.delete_message(QueueUrl=url, ReceiptHandle=again["ReceiptHandle"])
