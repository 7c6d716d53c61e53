"""The drill's programs on a stream with a consumer group: group_jobs.py worker|producer, with REDIS_URL set."""

import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis
from cluster import until

STREAM, GROUP = "jobs", "workers"
CONSUMERS = 4
# Milliseconds after which another consumer takes over a job, whose reply may have been lost.
IDLE = 5_000

client = redis.from_url(os.environ["REDIS_URL"], protocol=2, decode_responses=True, socket_timeout=30)


def retried(command: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    """Send a command until it is answered."""
    while True:
        try:
            return command(*arguments, **options)
        except redis.RedisError as error:
            if "BUSYGROUP" in str(error):
                return None
            print(f"sending {command.__name__} again: {error}", flush=True)
            time.sleep(0.1)


def entries_of(reply: Any) -> list[Any]:
    """Those in the reply to a read of one stream."""
    return reply[0][1] if reply else []


def consume(name: str) -> None:
    """Append each job's number to the file `done`, and then acknowledge it."""
    while True:
        entries = entries_of(retried(client.xreadgroup, GROUP, name, {STREAM: ">"}, count=10, block=1_000))
        for entry, fields in entries or retried(client.xautoclaim, STREAM, GROUP, name, IDLE)[1]:
            with Path("done").open("a") as done:
                done.write(f"{fields['number']}\n")
            retried(client.xack, STREAM, GROUP, entry)


def worker() -> None:
    """Run the consumers."""
    retried(client.xgroup_create, STREAM, GROUP, id=0, mkstream=True)
    for number in range(CONSUMERS):
        threading.Thread(target=consume, args=(f"consumer-{number}",)).start()


def follow(heard: list[Any]) -> None:
    """Read the stream as it grows."""
    while True:
        heard += entries_of(retried(client.xread, {STREAM: heard[-1][0] if heard else 0}, block=1_000))


def producer() -> None:
    """Add a job for each line of the input. In the end, `results` has those that a reader got, and in order."""
    heard: list[Any] = []
    threading.Thread(target=follow, args=(heard,), daemon=True).start()
    for line in sys.stdin:
        retried(client.xadd, STREAM, {"number": int(line)})
    stored = retried(client.xrange, STREAM)
    until("the reader has caught up", lambda: heard and heard[-1] == stored[-1])
    assert heard == stored, "the reader has missed an entry, or got one that is not in the stream"
    # A job that was sent again may be there twice.
    firsts = dict.fromkeys(int(fields["number"]) for _, fields in heard)
    Path("results").write_text("".join(f"{number}\n" for at, number in enumerate(firsts) if at == number))


if __name__ == "__main__":
    {"worker": worker, "producer": producer}[sys.argv[1]]()
