"""The Celery application of workers.py: a task notes its number in the file that DONE_FILE names."""

import os
from pathlib import Path

from celery import Celery
from kombu.asynchronous.aws import connection

# A worker polls with kombu's own HTTP client, which ignores AWS_CA_BUNDLE.
if bundle := os.environ.get("AWS_CA_BUNDLE"):
    connection.get_cert_path = lambda _: bundle

app = Celery(broker=os.environ["AWS_ENDPOINT_URL"].replace("https://", "sqs://"))
app.conf.update(
    task_default_queue="tasks",
    task_acks_late=True,
    task_ignore_result=True,
    worker_prefetch_multiplier=16,
    broker_connection_max_retries=None,
    broker_transport_options={"is_secure": True, "visibility_timeout": 10, "wait_time_seconds": 2},
)


@app.task(name="note")
def note(number: int) -> None:
    """Do the work."""
    with Path(os.environ["DONE_FILE"]).open("a") as done:
        done.write(f"{number}\n")
