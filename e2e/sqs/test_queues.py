"""What moto's suite does not ask: that these are Lockstep's queues, and what SQS does after a timeout."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from cluster import Cluster, until
from deployment import Deployment

import sdk
from sdk import counts, native

EVERYTHING = {"AttributeNames": ["All"], "MessageAttributeNames": ["All"]}


def receive(sqs: Any, queue: str, count: int = 1, **options: Any) -> list[Any]:
    """Wait for so many messages."""
    messages: list[Any] = []

    def more() -> bool:
        most = min(10, count - len(messages))
        got = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=most, WaitTimeSeconds=2, **EVERYTHING, **options)
        messages.extend(got.get("Messages", []))
        return "Messages" in got

    while len(messages) < count:
        until(f"more than {len(messages)} of {count} messages come", more)
    return messages


def test_a_name_with_a_slash_is_not_taken_for_its_last_part(cluster: Deployment, sqs: Any, name: str) -> None:
    short = sqs.create_queue(QueueName=name)["QueueUrl"]
    cluster.ctl("queue", "create", f"team/{name}")
    url = sqs.get_queue_url(QueueName=f"team/{name}")["QueueUrl"]
    for way in (url, f"team/{name}"):
        sqs.send_message(QueueUrl=way, MessageBody="x")
    assert (counts(sqs, url), counts(sqs, short)) == ([2, 0, 0], [0, 0, 0])


@pytest.mark.parametrize("verb", ["create", "declare"])
def test_a_native_fifo_queue_deduplicates_across_groups(cluster: Deployment, sqs: Any, name: str, verb: str) -> None:
    queue = f"{name}.fifo"
    cluster.ctl("queue", verb, queue)
    for group in "abc":
        sqs.send_message(QueueUrl=queue, MessageBody="x", MessageGroupId=group, MessageDeduplicationId="same")
    found = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    assert (found["DeduplicationScope"], found["ApproximateNumberOfMessages"]) == ("queue", "1")


def test_a_native_fifo_queue_with_several_partitions_deduplicates_by_group(
    cluster: Deployment, sqs: Any, name: str
) -> None:
    queue = f"{name}.fifo"
    cluster.ctl("queue", "create", queue, "--partitions", "4")
    cluster.ctl("queue", "create", queue)  # as a program does at each start
    for group in range(8):
        sqs.send_message(QueueUrl=queue, MessageBody="x", MessageGroupId=str(group), MessageDeduplicationId="same")
    found = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    assert (found["DeduplicationScope"], found["ApproximateNumberOfMessages"]) == ("messageGroup", "8")


def test_messages_cross_between_the_protocols(cluster: Deployment, sqs: Any, name: str) -> None:
    sqs.create_queue(QueueName=name)
    colour = {"colour": {"DataType": "String", "StringValue": "red"}}
    sqs.send_message(QueueUrl=name, MessageBody="abc", MessageAttributes=colour)
    [delivery] = native(cluster, "Receive", queue=name, waitMs=20_000)["deliveries"]
    assert (delivery["message"]["data"], delivery["message"]["headers"]["colour"]) == ("YWJj", "red")
    native(cluster, "Settle", queue=name, settlements=[{"receipt": delivery["receipt"], "ack": {}}])

    native(cluster, "Publish", queue=name, messages=[{"data": "YWJj", "headers": {"colour": "red"}}, {"data": "/w=="}])
    found = {message["Body"]: message["MessageAttributes"] for message in receive(sqs, name, 2)}
    assert found == {"abc": colour, "/w==": {"lockstep.encoding": {"DataType": "String", "StringValue": "base64"}}}
    assert 'lockstep_sqs_requests_total{action="SendMessage",code="OK"}' in sdk.metrics(cluster)


def test_attributes_and_tags_come_back_as_set_also_after_native_changes(
    cluster: Deployment, sqs: Any, name: str
) -> None:
    sqs.create_queue(QueueName=f"{name}-dead.fifo", Attributes={"FifoQueue": "true"})
    policy = {"deadLetterTargetArn": f"arn:aws:sqs:us-east-1:000000000000:{name}-dead.fifo", "maxReceiveCount": 4}
    given = {
        "FifoQueue": "true",
        "VisibilityTimeout": "0",
        "DelaySeconds": "90",
        "MaximumMessageSize": "2048",
        "MessageRetentionPeriod": "86400",
        "ReceiveMessageWaitTimeSeconds": "10",
        "ContentBasedDeduplication": "true",
        "DeduplicationScope": "messageGroup",
        "FifoThroughputLimit": "perMessageGroupId",
        "SqsManagedSseEnabled": "false",
        "RedrivePolicy": json.dumps(policy),
    }
    name += ".fifo"
    url = sqs.create_queue(QueueName=name, Attributes=given, tags={"team": "a"})["QueueUrl"]
    assert url == f"https://{cluster.sqs_address}/000000000000/{name}"
    cluster.ctl("queue", "pause", name)
    cluster.ctl("queue", "create", name, "--dead-letter-queue", policy["deadLetterTargetArn"].split(":")[-1])
    assert sqs.get_queue_attributes(QueueUrl=url, AttributeNames=list(given))["Attributes"] == given
    settings = json.loads(cluster.ctl("queue", "describe", name, "--output", "json"))["settings"]
    assert (settings["retention_ms"], settings["labels"]["team"]) == (86_400_000, "a")

    cluster.ctl("queue", "update", name, "--retention", "1h", "--max-deliveries", "7", "--label", "owner=b")
    found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    assert found["MessageRetentionPeriod"] == "3600"
    assert json.loads(found["RedrivePolicy"]) == policy | {"maxReceiveCount": 7}
    assert sqs.list_queue_tags(QueueUrl=url)["Tags"] == {"team": "a", "owner": "b"}


def test_a_batch_that_times_out_twice_moves_to_the_dead_letter_queue(sqs: Any, name: str) -> None:
    dead = sqs.create_queue(QueueName=f"{name}-dead")["QueueUrl"]
    policy = {"deadLetterTargetArn": f"arn:aws:sqs:us-east-1:000000000000:{name}-dead", "maxReceiveCount": "2"}
    url = sqs.create_queue(QueueName=name, Attributes={"RedrivePolicy": json.dumps(policy)})["QueueUrl"]
    entries = [{"Id": str(number), "MessageBody": "x"} for number in range(10)]
    ids = {sent["MessageId"] for sent in sqs.send_message_batch(QueueUrl=url, Entries=entries)["Successful"]}
    seen = receive(sqs, url, 20, VisibilityTimeout=1)
    until("polls move them", lambda: "Messages" not in sqs.receive_message(QueueUrl=url) and counts(sqs, dead)[0] == 10)
    seen += receive(sqs, dead, 10)
    found = sorted((message["MessageId"], message["Attributes"]["ApproximateReceiveCount"]) for message in seen)
    assert found == sorted((one, count) for one in ids for count in "123")
    assert seen[-1]["Attributes"]["DeadLetterQueueSourceArn"].endswith(f":{name}")
    assert sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"] == [url]


def test_a_late_delete_works_on_a_standard_queue_only(sqs: Any, name: str) -> None:
    for queue, options in ((name, {}), (f"{name}.fifo", {"MessageGroupId": "g", "MessageDeduplicationId": "1"})):
        sqs.create_queue(QueueName=queue, Attributes={"FifoQueue": str(bool(options))})
        sqs.send_message(QueueUrl=queue, MessageBody="x", **options)
        [late], [current] = receive(sqs, queue, VisibilityTimeout=1), receive(sqs, queue, VisibilityTimeout=600)
        if options:
            with pytest.raises(ClientError, match="has expired"):
                sqs.delete_message(QueueUrl=queue, ReceiptHandle=late["ReceiptHandle"])
            assert counts(sqs, queue) == [0, 1, 0]
        for _ in range(2):
            sqs.delete_message(QueueUrl=queue, ReceiptHandle=(current if options else late)["ReceiptHandle"])
        assert counts(sqs, queue) == [0, 0, 0]
    with pytest.raises(ClientError, match="ReceiptHandleIsInvalid"):
        sqs.delete_message(QueueUrl=name, ReceiptHandle=current["ReceiptHandle"])


def test_a_lone_caller_holds_more_messages_than_one_consumer_may(cluster: Deployment, sqs: Any, name: str) -> None:
    cluster.ctl("queue", "create", name, "--partitions", "1", "--visibility", "1h")
    for _ in range(2):
        native(cluster, "Publish", queue=name, messages=[{"data": "YQ=="}] * 2_100)
    assert len({message["MessageId"] for message in receive(sqs, name, 4_200)}) == 4_200
    sqs.purge_queue(QueueUrl=name)
    assert counts(sqs, name) == [0, 0, 0]


def test_long_polls_beyond_those_that_ask_get_their_messages(cluster: Deployment, name: str) -> None:
    polls = 40
    sqs = sdk.connect(cluster, node=0, config=Config(max_pool_connections=polls + 1))
    sqs.create_queue(QueueName=name, Attributes={"VisibilityTimeout": "600"})
    with ThreadPoolExecutor(polls) as pool:
        waiting = [pool.submit(sqs.receive_message, QueueUrl=name, WaitTimeSeconds=20) for _ in range(polls)]
        # The polls arrive meanwhile.
        assert "Messages" not in sqs.receive_message(QueueUrl=name, WaitTimeSeconds=1)
        for first in range(0, polls, 10):
            entries = [{"Id": str(number), "MessageBody": str(number)} for number in range(first, first + 10)]
            sqs.send_message_batch(QueueUrl=name, Entries=entries)
        assert sorted(int(poll.result()["Messages"][0]["Body"]) for poll in waiting) == list(range(polls))


def test_a_duplicate_names_the_first_after_a_restart_and_a_restore(tmp_path: Path) -> None:
    def send(cluster: Cluster) -> tuple[str, str]:
        sqs = sdk.client(cluster.sqs_addresses[0])
        sent = sqs.send_message(QueueUrl="q.fifo", MessageBody="x", MessageGroupId="g")
        return sent["MessageId"], sent["SequenceNumber"]

    clusters = []
    with ExitStack() as stack:
        for part in ("old", "new"):
            (tmp_path / part).mkdir()
            clusters.append(Cluster(tmp_path / part, 1, {"SNAPSHOT_ENTRIES": "100"}, front_ends=True))
            stack.callback(clusters[-1].stop)
        old, new = clusters
        sqs = sdk.client(old.sqs_addresses[0])
        given = {"FifoQueue": "true", "ContentBasedDeduplication": "true", "MessageRetentionPeriod": "600"}
        sqs.create_queue(QueueName="q.fifo", Attributes=given, tags={"a": "b"})
        first = send(old)
        # Enough log entries for a snapshot.
        assert {send(old) for _ in range(120)} == {first}
        old.kill(0)
        old.restart(0)
        assert send(old) == first
        [before] = receive(sdk.client(old.sqs_addresses[0]), "q.fifo")
        old.ctl("backup", "save", str(tmp_path / "backup"))
        new.ctl("backup", "restore", str(tmp_path / "backup"))

        sqs = sdk.client(new.sqs_addresses[0])
        assert send(new) == first
        assert sqs.get_queue_attributes(QueueUrl="q.fifo", AttributeNames=list(given))["Attributes"] == given
        assert sqs.list_queue_tags(QueueUrl="q.fifo")["Tags"] == {"a": "b"}
        assert receive(sqs, "q.fifo")[0]["MessageId"] == first[0]
        with pytest.raises(ClientError, match="ReceiptHandleIsInvalid"):
            sqs.delete_message(QueueUrl="q.fifo", ReceiptHandle=before["ReceiptHandle"])
