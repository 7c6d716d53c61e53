"""Which messages a receive returns, and what becomes of them after a timeout or a node's stop."""

import json
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from cluster import Cluster, until
from deployment import Deployment

import sdk
from test_queues import counts, receive


def create(sqs: Any, queue: str, receives: int = 0, **attributes: str) -> str:
    """Create a queue, and with a limit of receives also its dead-letter queue, `dead-QUEUE`."""
    common = {"VisibilityTimeout": "600"} | ({"FifoQueue": "true"} if queue.endswith(".fifo") else {})
    if receives:
        sqs.create_queue(QueueName=f"dead-{queue}", Attributes=common)
        arn = f"arn:aws:sqs:us-east-1:000000000000:dead-{queue}"
        attributes["RedrivePolicy"] = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": receives})
    sqs.create_queue(QueueName=queue, Attributes=common | attributes)
    return queue


def send_group(sqs: Any, queue: str, count: int, padding: int = 0) -> None:
    for number in map(str, range(count)):
        body = number + " " * padding
        sqs.send_message(QueueUrl=queue, MessageBody=body, MessageGroupId="g", MessageDeduplicationId=number)


def poll(sqs: Any, queue: str, wait: int = 20) -> list[Any]:
    return sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, WaitTimeSeconds=wait).get("Messages", [])


def numbers(messages: list[Any]) -> list[int]:
    return [int(message["Body"]) for message in messages]


def delete(sqs: Any, queue: str, messages: list[Any]) -> None:
    for message in messages:
        sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])


def hide(sqs: Any, queue: str, message: Any, seconds: int) -> None:
    sqs.change_message_visibility(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=seconds)


@pytest.mark.parametrize("scope", ["queue", "messageGroup"])
def test_fifo_dead_letters_arrive_when_sent_back_with_their_ids(sqs: Any, name: str, scope: str) -> None:
    queue = create(sqs, f"{name}.fifo", 1, DeduplicationScope=scope)
    send_group(sqs, queue, 5)
    for _ in range(2):
        assert numbers(receive(sqs, queue, 5, VisibilityTimeout=0)) == list(range(5))
        for _ in range(5):
            [dead] = receive(sqs, f"dead-{queue}")
            ids = {key: dead["Attributes"][key] for key in ("MessageGroupId", "MessageDeduplicationId")}
            assert ids["MessageDeduplicationId"] == dead["MessageId"]
            sqs.send_message(QueueUrl=queue, MessageBody=dead["Body"], **ids)
            delete(sqs, f"dead-{queue}", [dead])
        assert counts(sqs, queue)[0] == 5


def test_a_batch_becomes_dead_letters_in_its_order(sqs: Any, name: str) -> None:
    queue = create(sqs, f"{name}.fifo", 1)
    send_group(sqs, queue, 5)
    for message in reversed(poll(sqs, queue)):
        hide(sqs, queue, message, 0)
    until("all have moved", lambda: counts(sqs, f"dead-{queue}")[0] == 5)
    assert numbers(poll(sqs, f"dead-{queue}")) == list(range(5))


def test_native_messages_are_deduplicated_by_group_but_not_by_content(cluster: Deployment, sqs: Any, name: str) -> None:
    options = {"DeduplicationScope": "messageGroup", "ContentBasedDeduplication": "true", "DelaySeconds": "900"}
    queue = create(sqs, f"{name}.fifo", **options)
    ids = ("same", "same", "x" * 256, "x" * 256, "", "")
    messages = [{"data": "YQ==", "key": str(group), "id": one} for group in range(8) for one in ids]
    sdk.native(cluster, "Publish", queue=queue, messages=messages)
    sqs.send_message(QueueUrl=queue, MessageBody="a", MessageGroupId="0", MessageDeduplicationId="same")
    assert counts(sqs, queue) == [32, 0, 0]
    assert receive(sqs, queue)[0]["Attributes"]["MessageDeduplicationId"] == "same"


def test_a_purge_forgets_deduplication_ids(cluster: Deployment, sqs: Any, name: str) -> None:
    queue = create(sqs, f"{name}.fifo")
    send_group(sqs, queue, 3)
    for purge in (lambda: sqs.purge_queue(QueueUrl=queue), lambda: sdk.native(cluster, "Purge", queue=queue)):
        purge()
        for _ in range(2):
            send_group(sqs, queue, 3)
        assert counts(sqs, queue) == [3, 0, 0]


@pytest.mark.parametrize("scope", ["queue", "messageGroup"])
def test_a_receive_takes_a_batch_of_a_group_and_blocks_it(cluster: Deployment, sqs: Any, name: str, scope: str) -> None:
    queue = create(sqs, f"{name}.fifo", DeduplicationScope=scope)
    send_group(sqs, queue, 22)
    batch = poll(sqs, queue)
    assert numbers(batch) == list(range(10))
    delete(sqs, queue, batch[:8])
    hide(sqs, queue, batch[9], 0)
    assert poll(sqs, queue, 0) == []
    hide(sqs, queue, batch[8], 0)
    batch = poll(sqs, queue)
    assert numbers(batch) == list(range(8, 18))
    delete(sqs, queue, batch)
    assert len(sdk.native(cluster, "Receive", queue=queue, maxMessages=10, waitMs=20_000)["deliveries"]) == 1


def test_a_batch_that_is_too_large_for_one_answer_keeps_its_order(sqs: Any, name: str) -> None:
    queue = create(sqs, f"{name}.fifo", 1)
    send_group(sqs, queue, 10, padding=250_000)
    seen: list[int] = []
    while len(seen) < 10 and (batch := poll(sqs, queue)):
        seen += numbers(batch)
        delete(sqs, queue, batch)
    assert seen == list(range(10))


def test_a_short_poll_waits_only_for_messages_that_are_there(cluster: Deployment, name: str) -> None:
    nodes = [sdk.connect(cluster, node=node) for node in range(3)]

    def is_empty_early(sqs: Any) -> bool:
        """Tell an answer from giving up, which a busy node may do after half a second."""
        began = time.monotonic()
        return not poll(sqs, name, 0) and time.monotonic() - began < 0.5

    create(nodes[0], name)
    until("an empty poll does not wait", lambda: is_empty_early(nodes[0]))
    for number in range(18):
        nodes[number % 3].send_message(QueueUrl=name, MessageBody="x")
        assert not is_empty_early(nodes[number // 3 % 3])


def test_a_native_producer_cannot_name_another_sender(cluster: Deployment, sqs: Any, name: str) -> None:
    create(sqs, name)
    cluster.ctl("topic", "create", name)
    cluster.ctl("topic", "subscribe", name, name)
    sdk.connect(cluster).send_message(QueueUrl=name, MessageBody="a")
    sdk.native(cluster, "Publish", queue=name, messages=[{"data": "YQ==", "headers": {"sqs:sender": "forged"}}])
    for kind in ("queue", "topic"):
        cluster.ctl(kind, "publish", name, "--file", __file__, "--header", "sqs:sender=forged")
    assert [message["Attributes"]["SenderId"] for message in receive(sqs, name, 4)] == ["admin"] * 4


def test_a_job_may_outlast_its_last_timeout_until_somebody_polls(sqs: Any, name: str) -> None:
    create(sqs, name, 1)
    for _ in range(3):
        sqs.send_message(QueueUrl=name, MessageBody="x")
    finished, renewed, failed = messages = receive(sqs, name, 3)
    for message in messages:
        hide(sqs, name, message, 1)
    until("the timeouts are over", lambda: counts(sqs, name)[1] == 0)
    delete(sqs, name, [finished])
    hide(sqs, name, renewed, 600)
    assert counts(sqs, name) == [1, 1, 0]
    until("a poll gives the last one up", lambda: not poll(sqs, name, 0) and counts(sqs, name)[0] == 0)
    delete(sqs, name, [renewed])
    assert receive(sqs, f"dead-{name}")[0]["MessageId"] == failed["MessageId"]
    assert counts(sqs, f"dead-{name}") == [0, 1, 0]


def test_the_time_of_the_first_receive_stays_also_in_a_backup_and_a_dead_letter(tmp_path: Path) -> None:
    clusters = []
    with ExitStack() as stack:
        for part in ("old", "new"):
            (tmp_path / part).mkdir()
            clusters.append(Cluster(tmp_path / part, 1, front_ends=True))
            stack.callback(clusters[-1].stop)
        old, new = (sdk.client(cluster.sqs_addresses[0]) for cluster in clusters)
        queue = create(old, "q.fifo", 3)
        send_group(old, queue, 1)
        seen = receive(old, queue, 2, VisibilityTimeout=0)
        for cluster, action in zip(clusters, ("save", "restore"), strict=True):
            cluster.ctl("backup", action, str(tmp_path / "backup"))
        seen += receive(new, queue, VisibilityTimeout=0) + receive(new, f"dead-{queue}")
    assert len({message["Attributes"]["ApproximateFirstReceiveTimestamp"] for message in seen}) == 1


def test_workers_that_are_forgotten_between_jobs_take_from_every_partition(cluster: Deployment, name: str) -> None:
    cluster.ctl("queue", "create", name, "--partitions", "4", "--visibility", "1s")
    sdk.native(cluster, "Publish", queue=name, messages=[{"data": "YQ==", "id": str(one)} for one in range(200)])
    served: Counter[int] = Counter()
    for _ in range(12):
        [delivery] = sdk.native(cluster, "Receive", queue=name, waitMs=20_000)["deliveries"]
        sdk.native(cluster, "Settle", queue=name, settlements=[{"receipt": delivery["receipt"], "ack": {}}])
        served[delivery.get("partition", 0)] += 1
        if len(served) == 4:
            break
        until("the consumer has left", lambda: not sdk.native(cluster, "ListConsumers", queue=name).get("consumers"))
    assert sorted(served) == [0, 1, 2, 3]


def test_a_graceful_stop_leaves_in_flight_only_what_workers_got(tmp_path: Path) -> None:
    workers, total = 12, 3_000
    got: list[str] = []
    done = threading.Event()

    def work(sqs: Any) -> None:
        with suppress(BotoCoreError, ClientError):
            while not done.is_set():
                answer = sqs.receive_message(QueueUrl="q", WaitTimeSeconds=1)
                got.extend(message["ReceiptHandle"] for message in answer.get("Messages", []))

    with ExitStack() as stack:
        cluster = Deployment(tmp_path)
        stack.callback(cluster.stop)
        config = Config(max_pool_connections=workers)
        stopping, other = (sdk.connect(cluster, node=node, config=config) for node in (0, 1))
        create(other, "q", 1)
        sdk.native(cluster, "Publish", queue="q", messages=[{"data": "YQ==", "id": str(one)} for one in range(total)])
        with ThreadPoolExecutor(workers) as pool:
            working = [pool.submit(work, other if worker < 3 else stopping) for worker in range(workers)]
            try:
                until("the workers are busy", lambda: len(got) > 300)
                cluster.terminate(0)
            finally:
                done.set()
        for worker in working:
            worker.result()
        until("nothing else is in flight", lambda: counts(other, "q") == [total - len(got), len(got), 0])
        assert [handle for handle in got if handle.startswith("-")] == []


def test_a_fifo_message_without_a_key_is_a_group_of_its_own(cluster: Deployment, sqs: Any, name: str) -> None:
    queue = create(sqs, f"{name}.fifo")
    sdk.native(cluster, "Publish", queue=queue, messages=[{"data": "eA=="}])
    [message] = receive(sqs, queue)
    assert message["Attributes"]["MessageGroupId"] == message["MessageId"]
