"""A tenant reaches its queues by names that SQS allows."""

import os
from typing import Any
from unittest import mock

import pytest
from botocore.exceptions import ClientError
from cluster import until
from deployment import Deployment, User
from kombu import Connection

import sdk


@pytest.fixture(scope="module")
def tenant(cluster: Deployment) -> User:
    return cluster.user("team-a.web", "queue use team-a.*", "queue use common")


def test_only_the_short_and_the_full_name_mean_one_queue(cluster: Deployment, sqs: Any, tenant: User) -> None:
    own = sdk.connect(cluster, tenant)
    sqs.create_queue(QueueName="parcels")
    for name in ["team-a.parcels", "team-a-parcels", "parcels"]:
        url = own.create_queue(QueueName=name)["QueueUrl"]
        assert url.endswith(f"/{name}")
        assert own.get_queue_url(QueueName=name)["QueueUrl"] == url
        assert own.list_queues(QueueNamePrefix=name[:-2])["QueueUrls"] == [url]
        own.send_message(QueueUrl=url, MessageBody=name)
    [message] = own.receive_message(QueueUrl="parcels", WaitTimeSeconds=20)["Messages"]
    own.delete_message(QueueUrl="team-a.parcels", ReceiptHandle=message["ReceiptHandle"])
    assert sdk.counts(own, "parcels") == sdk.counts(sqs, "team-a.parcels") == [1, 0, 0]
    assert sdk.counts(sqs, "team-a.team-a-parcels") == [1, 0, 0]
    assert sdk.counts(sqs, "parcels") == [0, 0, 0]


def test_only_names_without_a_right_and_a_dot_are_qualified(cluster: Deployment, tenant: User) -> None:
    own = sdk.connect(cluster, tenant)
    for name, attributes, native in [("common", {}, "common"), ("q.fifo", {"FifoQueue": "true"}, "team-a.q.fifo")]:
        url = own.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]
        arn = own.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        assert arn.endswith(f":{native}")
    for name, code in [("team-b.q", "AccessDenied"), *((bad, "InvalidParameterValue") for bad in ["team-a.", "a b"])]:
        with pytest.raises(ClientError, match=code):
            own.create_queue(QueueName=name)


@pytest.mark.parametrize(("name", "native"), [("celery", "team-a.celery"), ("team-a-mail", "team-a.team-a-mail")])
def test_celerys_transport_finds_a_managed_queue(
    cluster: Deployment, sqs: Any, tenant: User, name: str, native: str
) -> None:
    sdk.native(cluster, "CreateQueue", name=native, manager="SyncQueue team-a/q")
    broker = Connection(f"sqs://{cluster.sqs_address}", transport_options={"is_secure": True})
    with mock.patch.dict(os.environ, sdk.environment(tenant)), broker, broker.SimpleQueue(name) as queue:
        queue.put("task")
        assert sdk.counts(sqs, native) == [1, 0, 0]
        queue.get(timeout=60).ack()
    assert sdk.counts(sqs, native) == [0, 0, 0]


def test_a_tenant_over_its_quota_receives_and_sends_nothing(cluster: Deployment) -> None:
    own = sdk.connect(cluster, cluster.user("team-q.web", "queue use team-q.*"))
    for name in ["jobs", "later"]:
        own.create_queue(QueueName=name)
    own.send_message(QueueUrl="jobs", MessageBody="first")
    later = [{"key": f"{nth:0250}", "delayMs": 86_400_000} for nth in range(3_000)]
    sdk.native(cluster, "Publish", queue="team-q.later", messages=later)
    cluster.ctl("quota", "set", "team-q", "--memory", "1Mi")

    def refusal() -> ClientError | None:
        try:
            own.send_message(QueueUrl="jobs", MessageBody="more")
        except ClientError as error:
            return error
        return None

    error = until("a message is refused", refusal).response["Error"]
    assert (error["Code"], "tenant team-q has used up its memory quota" in error["Message"]) == ("OverLimit", True)
    [message] = own.receive_message(QueueUrl="jobs", WaitTimeSeconds=20)["Messages"]
    own.delete_message(QueueUrl="jobs", ReceiptHandle=message["ReceiptHandle"])
    cluster.ctl("quota", "rm", "team-q")
