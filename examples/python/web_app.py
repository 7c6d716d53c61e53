"""A web application that queues each request's body as a job: `gunicorn web_app:app`. See gunicorn.conf.py."""

import functools
from typing import Any

import lockstep
from worker_pool import QUEUE, declare

declare()  # with preload, once, before the fork


@functools.cache
def producer() -> lockstep.Producer:
    """Connect at the first request, and so after the fork."""
    return lockstep.connect().queue(QUEUE).producer()


def app(request: dict[str, Any], respond: Any) -> list[bytes]:
    """Answer once the job is stored."""
    producer().publish(request["wsgi.input"].read())
    respond("202 Accepted", [])
    return []
