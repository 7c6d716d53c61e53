"""Running a handler on the messages of a queue.

Invariants: at most `concurrency` handlers run at a time; nothing that a handler raises ends the worker; when it stops,
what was not begun is given back at once, and what was begun is finished and settled.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from lockstep.handlers import WrongHandlerError, awaitable, check_finished
from lockstep.queues.consumer import Consumer
from lockstep.queues.delivery import FAILURES, Delivery

__all__ = ["log_failure", "work"]

_log = logging.getLogger("lockstep")


def log_failure(queue_name: str, delivery: Delivery) -> None:
    """Log the exception that is being handled."""
    where = (delivery.partition, delivery.sequence, queue_name, delivery.attempts + 1)
    _log.exception("message %d/%d of queue %r failed in try %d", *where)


async def work(
    queue_name: str,
    consumer: Consumer,
    handler: Callable[[Delivery], Awaitable[object]],
    concurrency: int,
    stop: asyncio.Event,
) -> None:
    """Handle messages until `stop` is set, or the consumer is refused or closed."""

    refusals: list[WrongHandlerError] = []

    async def call(delivery: Delivery) -> None:
        result = handler(delivery)
        try:
            running = awaitable(result)
        except WrongHandlerError as refusal:
            # A plain function has done its work by now, so the message is acknowledged: a retry would repeat it.
            refusals.append(refusal)
            await consumer.drain()
            check_finished(result)
        else:
            await running

    async def take_turns() -> None:
        async for delivery in consumer:
            try:
                async with delivery:
                    delivery._allow_block()
                    await _call(call, delivery)
            except FAILURES:
                log_failure(queue_name, delivery)

    async def drain() -> None:
        await stop.wait()
        await consumer.drain()

    workers = [asyncio.create_task(take_turns()) for _ in range(concurrency)]
    tasks = [*workers, asyncio.create_task(drain())]
    try:
        await asyncio.wait(workers)
    finally:
        for task in tasks:
            task.cancel()
        ends = await asyncio.gather(*tasks, return_exceptions=True)
    for end in [*refusals, *ends]:
        if isinstance(end, Exception):
            raise end


async def _call(handler: Callable[[Delivery], Awaitable[object]], delivery: Delivery) -> None:
    try:
        await handler(delivery)
    except (asyncio.CancelledError, BaseExceptionGroup) as error:
        if isinstance(error, Exception) or ((task := asyncio.current_task()) is not None and task.cancelling()):
            raise
        # It has awaited something that was cancelled. Given back, the message would come for ever.
        raise RuntimeError(f"the handler ended with {error!r}") from error
