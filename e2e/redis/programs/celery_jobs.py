"""A Celery application. As a program, it is the drill's producer."""

import contextlib
import os
import sys
import time
from pathlib import Path

from celery import Celery, exceptions
from redis import RedisError

WORKER = [sys.executable, "-m", "celery", "--app=celery_jobs", "worker", "--concurrency=4"]
# Seconds for the result of a task that has run.
RESULT_LIMIT = 20

url = os.environ["REDIS_URL"]
if url.startswith("rediss"):
    url += "?ssl_cert_reqs=required"
app = Celery("celery_jobs", broker=url, backend=url)
# By default, a task that a worker held when its connection broke may wait for an hour.
app.conf.broker_transport_options = {"visibility_timeout": 20}


@app.task
def note(number: int) -> int:
    """Append the number to the file `done`."""
    with Path("done").open("a") as done:
        done.write(f"{number}\n")
    return number


@app.task
def total(numbers: list[int]) -> int:
    """The end of a chord."""
    return sum(numbers)


def produce() -> None:
    """Send a task for each line of the input until it is acknowledged. In the end, write `results`."""
    results = {}
    for number in map(int, sys.stdin):
        while number not in results:
            try:
                results[number] = note.delay(number)
            except (exceptions.OperationalError, RedisError) as error:
                print(f"sending {number} again: {error}", flush=True)
                time.sleep(0.1)
    with Path("results").open("w") as received:
        for number in set(map(int, Path("done").read_text().split())) & results.keys():
            with contextlib.suppress(exceptions.TimeoutError):
                # A worker whose connection breaks while it stores a result stores that error instead.
                if results.pop(number).get(RESULT_LIMIT, propagate=False) == number:
                    print(number, file=received)


if __name__ == "__main__":
    produce()
