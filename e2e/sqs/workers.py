"""A Celery worker pool and sqs-consumer each finish a number of tasks while the queue's leaders are killed.

Exits with 1 if a task is lost.
"""

import argparse
import contextlib
import importlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from botocore.exceptions import BotoCoreError, ClientError
from cluster import Cluster, until
from deployment import Deployment, User
from kombu.exceptions import OperationalError

import sdk
from programs import background

HERE = Path(__file__).resolve().parent
COMMANDS = {
    "celery": [sys.executable, "-m", "celery", "--app", "tasks", "worker", "--concurrency", "4"],
    "sqs-consumer": ["node", "consumer.js"],
}
# Seconds without a finished task after which the rest counts as lost: several visibility timeouts.
STALL = 90


def sender(kind: str, cluster: Deployment, user: User) -> Callable[[int], bool]:
    """Return what sends a task, and says whether that is known to have worked."""
    if kind == "celery":
        environment = sdk.environment(user)
        os.environ.clear()
        os.environ.update(environment)
        note = importlib.import_module("tasks").note
    sqs = sdk.connect(cluster, user)

    def send(number: int) -> bool:
        try:
            if kind == "celery":
                note.delay(number)
            else:
                sqs.send_message(QueueUrl="tasks", MessageBody=str(number))
        except BotoCoreError, ClientError, OperationalError:
            return False
        return True

    return send


def leader(cluster: Cluster, queue: str, turn: int) -> int | None:
    """Return the number, from 1, of the node that leads one of the queue's partitions."""
    with contextlib.suppress(subprocess.CalledProcessError):
        partitions = json.loads(cluster.ctl("queue", "describe", queue, "--output", "json"))["partitions"]
        shard = partitions[turn % len(partitions)]["shard"]
        status = json.loads(cluster.ctl("status", "--output", "json"))
        node = next(one["leader"] for one in status["shards"] if one["shard"] == shard)
        return next((int(one["name"].removeprefix("node-")) for one in status["nodes"] if one["node_id"] == node), None)
    return None


def drive(cluster: Cluster, send: Callable[[int], bool], done: Path, tasks: int, kills: int) -> list[int]:
    """Send all tasks, kill leaders at even steps, and return what was finished."""

    def finished() -> list[int]:
        return [int(line) for line in done.read_text().split("\n")[:-1]]

    step, down = max(tasks // (2 * kills + 1), 1), None
    for number in range(tasks):
        until(f"task {number} is sent", lambda number=number: send(number), STALL)
        if number == 0:
            until("the workers run", finished, STALL)
        elif number % step == 0 and down is not None:
            cluster.restart(down)
            down = None
        elif number % step == 0 and number // step < 2 * kills:
            down = until("a partition is led", partial(leader, cluster, "tasks", number // step // 2)) - 1
            cluster.kill(down)
            print(f"killed node-{down + 1} after {number} tasks, of which {len(set(finished()))} are done", flush=True)
    count, since = 0, time.monotonic()
    while count < tasks and time.monotonic() - since < STALL:
        time.sleep(0.2)
        if (now := len(set(finished()))) > count:
            count, since = now, time.monotonic()
    return finished()


def run(kind: str, tasks: int, kills: int) -> int:
    """Print the figures of one kind of worker, and return how many tasks are lost."""
    directory = Path(tempfile.mkdtemp(prefix="lockstep-sqs-"))
    done, began = directory / "done", time.monotonic()
    done.touch()
    with contextlib.ExitStack() as stack:
        cluster = Deployment(directory)
        stack.callback(cluster.stop)
        user = cluster.user("worker", "queue use tasks")
        sqs = sdk.connect(cluster, user)
        sqs.create_queue(QueueName="tasks", Attributes={"VisibilityTimeout": "10"})
        environment = sdk.environment(user) | {"DONE_FILE": str(done)}
        stack.enter_context(background(COMMANDS[kind], HERE, environment, directory / "worker.log"))
        print(f"{kind}: logs are in {directory}", flush=True)
        finished = drive(cluster, sender(kind, cluster, user), done, tasks, kills)
        lost = len(set(range(tasks)) - set(finished))

        def is_empty() -> bool:
            with contextlib.suppress(BotoCoreError, ClientError):
                return not any(sdk.counts(sqs, "tasks"))
            return False

        if not lost:
            until("the workers have deleted all messages", is_empty, STALL)
    name = kind.replace("-", "_")
    print(f"figure {name}_tasks {tasks} count")
    print(f"figure {name}_run_again {len(finished) - len(set(finished))} count")
    print(f"figure {name}_time {time.monotonic() - began:.0f} s")
    print(f"figure {name}_lost {lost} count goal = 0 {'short' if lost else 'met'}", flush=True)
    if not lost:
        shutil.rmtree(directory)
    return lost


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=10_000, help="for each kind of worker")
    parser.add_argument("--kills", type=int, default=5, help="how many leaders are killed meanwhile")
    parser.add_argument("--only", choices=COMMANDS, help="one kind of worker")
    asked = parser.parse_args()
    lost = [run(kind, asked.tasks, asked.kills) for kind in ([asked.only] if asked.only else COMMANDS)]
    return 1 if any(lost) else 0


if __name__ == "__main__":
    sys.exit(main())
