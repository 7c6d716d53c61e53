"""A long poll ends with its right, and takes nothing."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from botocore.exceptions import ClientError
from cluster import until
from deployment import Deployment

import sdk
from test_queues import receive

# More than the polls of a queue that ask its partitions at a time, so that some wait for their turn.
POLLS = 20
ASKING = 16


@pytest.mark.parametrize("change", [["rm"], ["add", "--allow=queue read *"]])
def test_polls_that_wait_are_refused(cluster: Deployment, sqs: Any, name: str, change: list[str]) -> None:
    sqs.create_queue(QueueName=name, Attributes={"VisibilityTimeout": "600"})
    worker = sdk.connect(cluster, cluster.user(name, f"queue use {name}"), node=0)
    with ThreadPoolExecutor(POLLS) as pool:
        polls = [pool.submit(worker.receive_message, QueueUrl=name, WaitTimeSeconds=20) for _ in range(POLLS)]
        until("they wait", lambda: len(sdk.native(cluster, "ListConsumers", queue=name).get("consumers", ())) >= ASKING)
        cluster.ctl("user", *change, name)
        assert [isinstance(poll.exception(), ClientError) for poll in polls] == [True] * POLLS
    sqs.send_message(QueueUrl=name, MessageBody="x")
    assert [message["Attributes"]["ApproximateReceiveCount"] for message in receive(sqs, name)] == ["1"]
