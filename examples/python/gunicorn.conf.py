"""Runs the worker pool in a thread of each of gunicorn's workers, beside web_app.py."""

import threading
from typing import Any

from worker_pool import work

preload_app = True
workers = 2


def post_worker_init(worker: Any) -> None:
    """Start after the fork. Signals belong to gunicorn, so an event stops the pool."""
    worker.stop_jobs = threading.Event()
    worker.jobs = threading.Thread(target=work, args=[worker.stop_jobs])
    worker.jobs.start()


def worker_exit(_server: Any, worker: Any) -> None:
    """Finish running jobs, within gunicorn's `graceful_timeout`."""
    if hasattr(worker, "jobs"):
        worker.stop_jobs.set()
        worker.jobs.join()
