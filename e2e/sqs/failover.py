"""Kills leaders under a program that produces and consumes, and checks that nothing acknowledged is lost.

The program's argument is NAME. After its own checks, it sends the numbers from 0 on to the queues NAME and NAME.fifo,
each until it is acknowledged, and consumes them. It prints `sent QUEUE NUMBER`, `received QUEUE NUMBER ID` and
`deleted QUEUE NUMBER ID`.
"""

import re
import subprocess
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from cluster import until
from deployment import Deployment

import sdk
from programs import LIMIT, background
from workers import leader

# How many more messages each queue must pass on before a kill, and again while the node is down.
MESSAGES = 20


def events(log: Path, queue: str) -> list[tuple[str, str, str]]:
    """Return what has happened to a queue's messages, with their numbers and ids."""
    return re.findall(rf"^(sent|received|deleted) {re.escape(queue)} (\d+) ?(\S*)\n", log.read_text(), re.MULTILINE)


def numbers(log: Path, queue: str, kind: str) -> set[int]:
    """Return the numbers that were sent, received or deleted."""
    return {int(number) for happened, number, _ in events(log, queue) if happened == kind}


def wait_for_messages(program: subprocess.Popen[bytes], log: Path, queues: Sequence[str]) -> None:
    """Wait until all messages that were sent so far have arrived, and some new ones too."""
    expected = {queue: set(range(len(numbers(log, queue, "sent")) + MESSAGES)) for queue in queues}

    def have_arrived() -> bool:
        assert program.poll() is None, "the program has exited"
        return all(expected[queue] <= numbers(log, queue, "received") for queue in queues)

    until("the messages arrive", have_arrived, LIMIT)


def check(cluster: Deployment, command: Sequence[str | Path], name: str, log: Path) -> None:
    """Run the program as a user who may only use its queues."""
    queues = standard, fifo = name, f"{name}.fifo"
    user = cluster.user(name, f"queue use {name}*")
    sqs = sdk.connect(cluster, user)
    sqs.create_queue(QueueName=standard, Attributes={"VisibilityTimeout": "5"})
    sqs.create_queue(QueueName=fifo, Attributes={"VisibilityTimeout": "5", "FifoQueue": "true"})
    try:
        with background([*command, name], log.parent, sdk.environment(user), log) as program:
            for queue in queues:
                wait_for_messages(program, log, queues)
                at = until("the queue is led", partial(leader, cluster, queue, 0)) - 1
                cluster.kill(at)
                try:
                    wait_for_messages(program, log, queues)
                finally:
                    cluster.restart(at)
    finally:
        print(re.sub(r"(?m)^(sent|received|deleted) .*\n", "", log.read_text()))
    for queue in queues:
        deleted = set()
        for happened, number, message in events(log, queue):
            assert message not in deleted, f"message {number} of {queue} has come back after its deletion"
            if happened == "deleted":
                deleted.add(message)
    firsts = dict.fromkeys(
        (number, message) for happened, number, message in events(log, fifo) if happened == "received"
    )
    assert [int(number) for number, _ in firsts] == list(range(len(firsts))), (
        "a FIFO message is doubled or out of order"
    )
