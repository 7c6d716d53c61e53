"""A worker pool: start as many as you like. Each job is done at least once; SIGTERM lets running ones finish."""

import logging
import os
import threading
import time

import lockstep

QUEUE = os.environ.get("JOBS_QUEUE", "jobs")
logging.basicConfig(level=logging.INFO, format="%(process)d %(message)s")


def handle(job: lockstep.Delivery) -> None:
    """Do one job. After an exception it is tried again later, five times in all."""
    logging.info("began %s", job.data.decode())
    time.sleep(float(os.environ.get("JOB_SECONDS", "0.05")))
    logging.info("done %s", job.data.decode())


def declare() -> None:
    """Create the queue, unless it exists."""
    with lockstep.connect() as client:
        client.queue(QUEUE).declare(max_deliveries=5)


def work(stop: threading.Event | None = None) -> None:
    """Do four jobs at a time, until SIGTERM; or until `stop` is set."""
    with lockstep.connect() as client:
        client.queue(QUEUE).work(handle, concurrency=4, stop=stop)


if __name__ == "__main__":
    declare()
    work()
