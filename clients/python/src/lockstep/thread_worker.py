"""The worker of the blocking client: `queues.worker`, with a thread for each handler.

Invariant: handlers never run on the client's event loop, so a slow one does not delay the extension of leases.
"""

import threading
import time
from collections.abc import Callable
from contextlib import nullcontext

from lockstep import aio
from lockstep.background import wait_for
from lockstep.handlers import check_finished
from lockstep.queues.worker import log_failure
from lockstep.signals import on_shutdown

__all__ = ["work"]

# How soon a stop is noticed, in seconds. A signal handler cannot set an event: it may interrupt the event's own lock.
_POLL = 0.05


def work(
    queue: aio.Queue, handler: Callable[[aio.Delivery], object], concurrency: int, stop: threading.Event | None
) -> None:
    """Handle messages until `stop` is set or, without one, until a signal comes; or until the consumer is over."""
    signalled: list[bool] = []
    errors: list[Exception] = []

    def is_stopping() -> bool:
        return bool(signalled) or (stop is not None and stop.is_set())

    def take_turns(consumer: aio.Consumer) -> None:
        try:
            # A delivery that is dropped is given back.
            while (delivery := wait_for(consumer.receive())) is not None and not is_stopping():
                _handle(queue.name, handler, delivery)
        except Exception as error:
            errors.append(error)

    with on_shutdown(lambda: signalled.append(True)) if stop is None else nullcontext():
        consumer = wait_for(queue.consumer(concurrency))
        try:
            # Daemons, so that a second Ctrl-C ends the process although a handler hangs.
            threads = [
                threading.Thread(target=take_turns, args=[consumer], name=f"lockstep-worker-{nth}", daemon=True)
                for nth in range(concurrency)
            ]
            for thread in threads:
                thread.start()
            while threads[0].is_alive() and not is_stopping():
                time.sleep(_POLL)  # eventlet's `join` raises an error at its timeout
            wait_for(consumer.drain())
            for thread in threads:
                thread.join()
        finally:
            wait_for(consumer.close())
    if errors:
        raise errors[0]


def _handle(queue_name: str, handler: Callable[[aio.Delivery], object], delivery: aio.Delivery) -> None:
    failure: Exception | None = None
    delivery._enter_span()
    try:
        check_finished(handler(delivery))
    except BaseException as error:  # no signal reaches this thread, so whatever it is comes from the handler
        log_failure(queue_name, delivery)
        failure = error if isinstance(error, Exception) else RuntimeError(f"the handler ended with {error!r}")
    try:
        wait_for(delivery.leave(failure))
    except Exception:
        log_failure(queue_name, delivery)
    delivery._exit_span(failure)
