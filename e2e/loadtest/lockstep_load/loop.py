"""The asyncio loop of the client, as one of Locust's greenlets.

Invariant: all clients of a process run in one thread, so the checker sees events in the order in which they happen.
"""

import asyncio
import functools
from collections.abc import Coroutine
from typing import Any

import gevent
from gevent.event import Event


@functools.cache
def _loop() -> asyncio.AbstractEventLoop:
    """Made on first use, which is after `--processes` has forked."""
    loop = asyncio.new_event_loop()
    gevent.spawn(loop.run_forever)
    return loop


def wait_for[R](work: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine while other greenlets go on. It is cancelled if this greenlet is killed."""
    is_done = Event()
    future = asyncio.run_coroutine_threadsafe(work, _loop())
    future.add_done_callback(lambda _: is_done.set())
    try:
        is_done.wait()
        return future.result()
    finally:
        future.cancel()
