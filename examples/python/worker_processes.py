"""The worker pool in two processes, for jobs that keep a processor busy."""

import itertools
import multiprocessing
import signal
import threading
from collections.abc import Callable

from worker_pool import declare, work


def on_signal(first: Callable[[], object], later: Callable[[], object]) -> None:
    """Handle SIGTERM and Ctrl-C."""
    count = itertools.count()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: later() if next(count) else first())


def child() -> None:
    """Ignore further signals: one may come from systemd or the terminal, and another from the parent."""
    stop = threading.Event()
    on_signal(stop.set, lambda: None)
    work(stop)  # connects by itself: a client belongs to one process


if __name__ == "__main__":
    declare()
    # Not through the default fork server, which a signal to all processes would end.
    process = multiprocessing.get_context("spawn").Process
    workers = [process(target=child) for _ in range(2)]
    for worker in workers:
        worker.start()
    # The first signal lets running jobs finish, and the second does not.
    on_signal(lambda: list(map(process.terminate, workers)), lambda: list(map(process.kill, workers)))
    for worker in workers:
        while worker.is_alive():
            worker.join(0.2)  # a signal that another thread receives does not end the wait
    raise SystemExit(any(worker.exitcode for worker in workers))
