"""A Celery application with Lockstep as its broker.

Start a worker with `celery --app greetings worker`, and send it a task with `python greetings.py`.
"""

import os
from urllib.parse import urlsplit

from celery import Celery
from kombu.asynchronous.aws import connection

# A worker polls with kombu's own HTTP client, which ignores AWS_CA_BUNDLE.
if bundle := os.environ.get("AWS_CA_BUNDLE"):
    connection.get_cert_path = lambda _: bundle

endpoint = urlsplit(os.environ["AWS_ENDPOINT_URL_SQS"])
app = Celery("greetings", broker=f"sqs://{endpoint.netloc}")
app.conf.broker_transport_options = {"is_secure": endpoint.scheme == "https"}
# A task whose worker dies runs again.
app.conf.task_acks_late = True


@app.task(name="greet")
def greet(name: str) -> None:
    """Print a greeting in the worker's log."""
    print(f"hello, {name}")


if __name__ == "__main__":
    greet.delay("world")
