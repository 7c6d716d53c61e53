"""StartMessageMoveTask, ListMessageMoveTasks and CancelMessageMoveTask."""

import contextlib
from pathlib import Path
from typing import Any

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from cluster import Cluster, until
from deployment import Deployment

import sdk
from dead_letters import arn, create, drain, fail, length, send

MOVED = "ApproximateNumberOfMessagesMoved"
# At one a second, they outlast any test.
MANY = [f"{number:03}" for number in range(300)]


@pytest.fixture
def dead(sqs: Any, name: str) -> str:
    """Create the queue `name`, and return its dead-letter queue."""
    create(sqs, name, create(sqs, f"{name}-dead"))
    return f"{name}-dead"


def start(sqs: Any, source: str, destination: str | None = None, rate: int | None = None) -> str:
    options = {"DestinationArn": destination and arn(destination), "MaxNumberOfMessagesPerSecond": rate}
    given = {key: value for key, value in options.items() if value is not None}
    return sqs.start_message_move_task(SourceArn=arn(source), **given)["TaskHandle"]


def latest(sqs: Any, source: str) -> Any:
    (task,) = sqs.list_message_move_tasks(SourceArn=arn(source))["Results"]
    return task


def outcome(sqs: Any, source: str) -> tuple[str, int]:
    """Wait for the latest task to end. Return its status or why it failed, and how many messages it has moved."""
    until("the task ends", lambda: latest(sqs, source)["Status"] not in {"RUNNING", "CANCELLING"})
    task = latest(sqs, source)
    return task["FailureReason" if task["Status"] == "FAILED" else "Status"], task[MOVED]


def test_each_dead_letter_returns_to_its_queue(sqs: Any, name: str, dead: str) -> None:
    other = create(sqs, f"{name}-other", dead)
    fail(sqs, name, dead, "abc")
    fail(sqs, other, dead, "xy")
    send(sqs, dead, ["direct"])
    sqs.delete_queue(QueueUrl=other)
    create(sqs, other)
    start(sqs, dead)
    assert outcome(sqs, dead) == ("CouldNotDetermineMessageSource", 5)
    assert [sorted(drain(sqs, queue)) for queue in (name, other, dead)] == [["a", "b", "c"], ["x", "y"], ["direct"]]


def test_fifo_messages_keep_their_order_and_stay_behind_one_in_flight(sqs: Any, name: str) -> None:
    dead = create(sqs, f"{name}-dead.fifo")
    queue = create(sqs, f"{name}.fifo", dead)
    send(sqs, dead, "xy", group="busy")
    assert sqs.receive_message(QueueUrl=dead, VisibilityTimeout=600, WaitTimeSeconds=20)["Messages"][0]["Body"] == "x"
    fail(sqs, queue, dead, "abcde")
    start(sqs, dead, queue)
    assert outcome(sqs, dead) == ("COMPLETED", 5)
    assert (drain(sqs, queue), length(sqs, dead)) == (list("abcde"), 1)


def test_the_delay_applies_to_a_task_and_not_to_a_native_redrive(
    cluster: Deployment, sqs: Any, name: str, dead: str
) -> None:
    fail(sqs, name, dead, "a")
    sqs.set_queue_attributes(QueueUrl=name, Attributes={"DelaySeconds": "900", "MessageRetentionPeriod": "900"})
    start(sqs, dead)
    assert outcome(sqs, dead) == ("OverLimit", 0)
    sqs.set_queue_attributes(QueueUrl=name, Attributes={"MessageRetentionPeriod": "3600"})
    cluster.ctl("queue", "redrive", dead)
    until("it is back", lambda: length(sqs, name))
    send(sqs, dead, "bc")
    start(sqs, dead, name)
    assert (outcome(sqs, dead)[0], sdk.counts(sqs, name)) == ("COMPLETED", [1, 0, 2])


def test_a_message_that_is_too_large_stays_with_its_group(sqs: Any, name: str) -> None:
    dead = create(sqs, f"{name}-dead.fifo")
    queue = create(sqs, f"{name}.fifo", dead)
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"MaximumMessageSize": "1024"})
    for group, body in [("a", "x" * 1025), ("a", "behind"), ("b", "x" * 1024)]:
        sqs.send_message(QueueUrl=dead, MessageBody=body, MessageGroupId=group)
    start(sqs, dead, queue)
    assert (outcome(sqs, dead), drain(sqs, dead)) == (("OverLimit", 1), ["x" * 1025, "behind"])
    (moved,) = sqs.receive_message(QueueUrl=queue, AttributeNames=["All"], WaitTimeSeconds=20)["Messages"]
    assert int(moved["Attributes"]["SentTimestamp"]) >= latest(sqs, dead)["StartedTimestamp"]


def test_any_node_lists_and_cancels_a_slow_task(cluster: Deployment, sqs: Any, name: str, dead: str) -> None:
    first, second, third = (sdk.connect(cluster, node=node) for node in range(3))
    send(sqs, dead, MANY)
    handle = start(first, dead, name, rate=1)
    with pytest.raises(ClientError, match="already a task running"):
        start(second, dead)
    until("messages move", lambda: latest(second, dead)[MOVED])
    assert latest(second, dead) | {MOVED: 0, "StartedTimestamp": 0} == {
        "TaskHandle": handle,
        "Status": "RUNNING",
        "SourceArn": arn(dead),
        "DestinationArn": arn(name),
        "MaxNumberOfMessagesPerSecond": 1,
        "ApproximateNumberOfMessagesToMove": len(MANY),
        MOVED: 0,
        "StartedTimestamp": 0,
    }
    assert third.cancel_message_move_task(TaskHandle=handle)[MOVED] > 0
    assert outcome(sqs, dead)[0] == "CANCELLED"
    assert length(sqs, dead) > 0
    with pytest.raises(ClientError, match="ResourceNotFoundException"):
        sqs.cancel_message_move_task(TaskHandle=handle)
    start(third, dead, name)
    outcome(sqs, dead)
    tasks = sqs.list_message_move_tasks(SourceArn=arn(dead), MaxResults=10)["Results"]
    assert [task["Status"] for task in tasks] == ["COMPLETED", "CANCELLED"]
    assert (length(sqs, name), length(sqs, dead)) == (len(MANY), 0)


def test_bad_tasks_are_refused(sqs: Any, name: str, dead: str) -> None:
    for error, arguments in [
        ("ResourceNotFoundException.*SourceArn", ("missing",)),
        ("ResourceNotFoundException.*DestinationArn", (dead, "missing")),
        ("InvalidParameterValue.*Dead Letter Queue", (name,)),
        ("InvalidParameterValue.*SourceArn", ("",)),
        ("InvalidParameterValue.*DestinationArn", (dead, dead)),
        ("InvalidParameterValue.*DestinationArn", (dead, "other.fifo")),
        ("InvalidParameterValue.*PerSecond", (dead, name, 0)),
        ("InvalidParameterValue.*PerSecond", (dead, name, 501)),
    ]:
        with pytest.raises(ClientError, match=error):
            start(sqs, *arguments)


def test_a_task_needs_the_rights_to_both_ends_while_it_runs(
    cluster: Deployment, sqs: Any, name: str, dead: str
) -> None:
    own = create(sqs, f"{dead}-own")
    worker = sdk.connect(cluster, cluster.user(name, f"queue use {dead}*"))
    reader = sdk.connect(cluster, cluster.user(f"{name}-reader", "queue read *", f"queue use {own}"))
    send(sqs, dead, MANY)
    for client, destination in [(worker, None), (worker, name), (reader, own)]:
        with pytest.raises(ClientError, match="AccessDenied"):
            start(client, dead, destination)
    handle = start(worker, dead, own, rate=1)
    with pytest.raises(ClientError, match="AccessDenied"):
        reader.cancel_message_move_task(TaskHandle=handle)
    until("messages move", lambda: latest(reader, dead)[MOVED])
    cluster.ctl("user", "rm", name)
    assert outcome(reader, dead) == ("AccessDenied", length(sqs, own))


def test_what_a_deleted_destination_did_not_take_stays(cluster: Deployment, sqs: Any, name: str, dead: str) -> None:
    full = f"{name}-full"
    cluster.ctl("queue", "create", full, "--partitions", "1", "--max-length", "1")
    send(sqs, full, "x")
    fail(sqs, name, dead, "abc")
    start(sqs, dead, full)
    until("messages wait for room", lambda: length(sqs, dead) < 3)
    sqs.delete_queue(QueueUrl=full)
    assert outcome(sqs, dead) == ("AWS.SimpleQueueService.NonExistentQueue", 0)
    assert (sorted(drain(sqs, dead)), length(sqs, name)) == (list("abc"), 0)


def test_a_task_moves_messages_from_beyond_the_key_window(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 1, {"KEY_WINDOW": "16"}, front_ends=True)
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.stop)
        sqs = sdk.client(cluster.sqs_addresses[0])
        create(sqs, "jobs.fifo", create(sqs, "dead.fifo"))
        send(sqs, "dead.fifo", MANY[:40])
        start(sqs, "dead.fifo", "jobs.fifo")
        assert outcome(sqs, "dead.fifo") == ("COMPLETED", 40)
        assert (drain(sqs, "jobs.fifo"), length(sqs, "dead.fifo")) == (MANY[:40], 0)


def test_a_task_outlives_all_nodes_and_a_restore(tmp_path_factory: pytest.TempPathFactory, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:

        def launch(nodes: int) -> tuple[Cluster, Any]:
            cluster = Cluster(tmp_path_factory.mktemp("moves"), nodes, front_ends=True)
            stack.callback(cluster.stop)
            return cluster, sdk.client(cluster.sqs_addresses[0], config=Config(retries={"total_max_attempts": 10}))

        (cluster, sqs), (spare, restored) = launch(3), launch(1)
        create(sqs, "jobs.fifo", create(sqs, "dead.fifo"))
        send(sqs, "dead.fifo", MANY[:60])
        # The task stalls at the full destination, so it is under way whenever a node dies.
        cluster.ctl("queue", "update", "jobs.fifo", "--max-length", "10")
        start(sqs, "dead.fifo", "jobs.fifo", rate=80)
        until("messages move", lambda: latest(sqs, "dead.fifo")[MOVED])
        cluster.ctl("backup", "save", str(tmp_path / "backup"))
        for node in range(3):
            cluster.kill(node)
        for node in range(3):
            cluster.start(node)
        spare.ctl("backup", "restore", str(tmp_path / "backup"))
        cluster.wait_ready()
        for nodes, client in [(spare, restored), (cluster, sqs)]:
            nodes.ctl("queue", "update", "jobs.fifo", "--max-length", "100")
            assert outcome(client, "dead.fifo") == ("COMPLETED", 60)
            assert (drain(client, "jobs.fifo"), length(client, "dead.fifo")) == (MANY[:60], 0)
