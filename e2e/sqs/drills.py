"""Every waiting message gets its turn: through rolling restarts, and with slow workers.

Exits with 1 if a figure misses its goal, and then keeps the nodes' logs.
"""

import argparse
import contextlib
import itertools
import json
import os
import shutil
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from botocore.config import Config
from cluster import NODES, until
from deployment import Deployment, User

import sdk

RETRIES = Config(retries={"total_max_attempts": 10})
# Longer than a drill, so that a stranded message stays in flight.
VISIBILITY = {"VisibilityTimeout": "43200"}
# Messages that wait while nodes restart.
BACKLOG = 500
# Seconds within which the workers must have made progress.
STALL = 120


def figure(name: str, value: float, unit: str, goal: str, *, is_met: bool) -> bool:
    """Print a figure with its goal."""
    print(f"figure {name} {value:g} {unit} goal {goal} {'met' if is_met else 'short'}", flush=True)
    return is_met


class Load:
    """A backlog in the queue `jobs`, and workers that delete all that they receive."""

    def __init__(self) -> None:
        """Start nothing yet."""
        self.numbers = map(str, itertools.count())
        self.running = threading.Event()
        self.sent: set[str] = set()
        self.done: list[str] = []
        self.draining = threading.Event()

    def fill(self, sqs: Any) -> None:
        """Send until there is a backlog."""
        while len(self.sent) - len(self.done) < BACKLOG:
            entries = [{"Id": number, "MessageBody": number} for number in itertools.islice(self.numbers, 10)]
            answer = sqs.send_message_batch(QueueUrl="jobs", Entries=entries)
            self.sent.update(entry["Id"] for entry in answer.get("Successful", []))

    def work(self, sqs: Any, batch: int) -> None:
        """Work until the drill ends and the queue is empty."""
        while self.running.wait():
            is_last = self.draining.is_set()
            answer = sqs.receive_message(QueueUrl="jobs", MaxNumberOfMessages=batch, WaitTimeSeconds=5)
            if is_last and not answer.get("Messages"):
                return
            for message in answer.get("Messages", []):
                sqs.delete_message(QueueUrl="jobs", ReceiptHandle=message["ReceiptHandle"])
                self.done.append(message["Body"])

    def wait_for(self, jobs: int) -> None:
        """Wait until so many more jobs are done."""
        goal = len(self.done) + jobs
        until("the workers make progress", lambda: len(self.done) >= goal, STALL)


def restarts(cluster: Deployment, user: User, asked: argparse.Namespace) -> list[bool]:
    """Restart all nodes in turn, again and again. A message that is taken and not handed out is stranded or dead."""
    connect = partial(sdk.connect, cluster, user, config=RETRIES)
    sqs, load = sdk.connect(cluster, config=RETRIES), Load()
    sqs.create_queue(QueueName="dead")
    policy = {"deadLetterTargetArn": "arn:aws:sqs:us-east-1:000000000000:dead", "maxReceiveCount": 1}
    sqs.create_queue(QueueName="jobs", Attributes=VISIBILITY | {"RedrivePolicy": json.dumps(policy)})
    with ThreadPoolExecutor(asked.workers) as pool, contextlib.ExitStack() as stack:
        stack.callback(load.running.set)
        stack.callback(load.draining.set)
        threads = [pool.submit(load.work, connect(), 1 if at % 8 else 10) for at in range(asked.workers)]
        for roll in range(asked.rolls):
            for node in range(NODES):
                # The workers never idle, so that a stop meets receives under way. They would outrun the sender.
                load.running.clear()
                load.fill(sqs)
                load.running.set()
                load.wait_for(2 * asked.workers)
                cluster.terminate(node)
                cluster.restart(node)
            print(f"roll {roll + 1}: {len(load.done)} jobs are done", flush=True)
    for thread in threads:
        thread.result()
    print(f"figure restarts_node_stops {asked.rolls * NODES} count")
    print(f"figure restarts_jobs {len(load.done)} count")
    counts = {
        "restarts_stranded": sum(sdk.counts(sqs, "jobs")),
        "restarts_dead": sum(sdk.counts(sqs, "dead")),
        "restarts_never_received": len(load.sent - set(load.done)),
    }
    return [figure(name, count, "count", "= 0", is_met=count == 0) for name, count in counts.items()]


def least_share(
    cluster: Deployment, queue: str, senders: list[Any], clients: list[Any], asked: argparse.Namespace
) -> float:
    """Run one slow worker that uses these clients in turn. Return the least part of its share that a partition got."""

    def waiting() -> list[int]:
        described = json.loads(cluster.ctl("queue", "describe", queue, "--output", "json"))
        return [one["ready"] for one in described["partitions"]]

    def fill() -> bool:
        # Sends through one node may not reach every partition.
        for sender in senders * asked.jobs:
            sender.send_message(QueueUrl=queue, MessageBody="job")
        return min(waiting()) >= asked.jobs

    clients[0].create_queue(QueueName=queue, Attributes={"VisibilityTimeout": "600"})
    until("every partition has a backlog", fill, STALL)
    before = waiting()
    for sqs in itertools.islice(itertools.cycle(clients), asked.jobs):
        [message] = sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=20)["Messages"]
        time.sleep(asked.job_seconds)
        sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    given = [first - last for first, last in zip(before, waiting(), strict=True)]
    print(f"{queue}: the partitions gave {given}", flush=True)
    return min(given) * len(given) / asked.jobs


def fairness(cluster: Deployment, user: User, asked: argparse.Namespace) -> list[bool]:
    """Run slow workers side by side, each on its own queue and with its own way to the nodes."""
    connect = partial(sdk.connect, cluster, user, config=RETRIES)
    senders = [connect(node) for node in range(NODES)]
    ways = {"balancer": [connect()], "one_node": [connect(0)], "all_nodes": senders}
    with ThreadPoolExecutor(len(ways)) as pool:
        shares = list(pool.map(lambda way: least_share(cluster, f"jobs_{way}", senders, ways[way], asked), ways))
    return [
        figure(f"fairness_least_share_{way}", round(100 * share), "%", ">= 50", is_met=2 * share >= 1)
        for way, share in zip(ways, shares, strict=True)
    ]


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    drills = parser.add_subparsers(required=True)
    rolling = drills.add_parser("restarts", help="rolling restarts under workers, with maxReceiveCount=1")
    rolling.add_argument("--rolls", type=int, default=20, help="how often each node is restarted")
    rolling.add_argument("--workers", type=int, default=24)
    rolling.set_defaults(drill=restarts)
    slow = drills.add_parser("fairness", help="each partition's share of a slow worker's jobs")
    slow.add_argument("--jobs", type=int, default=24)
    slow.add_argument("--job-seconds", type=float, default=40)
    slow.set_defaults(drill=fairness)
    asked = parser.parse_args()

    directory = Path(tempfile.mkdtemp(prefix="lockstep-sqs-"))
    print(f"logs are in {directory}", flush=True)
    cluster = Deployment(directory)
    try:
        user = cluster.user("worker", "queue use jobs*")
        with mock.patch.dict(os.environ, sdk.environment(user), clear=True):
            is_met = all(asked.drill(cluster, user, asked))
    finally:
        cluster.stop()
    if is_met:
        shutil.rmtree(directory)
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
