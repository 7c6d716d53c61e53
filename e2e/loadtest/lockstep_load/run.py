"""What the users of one process share from the start of a test to its end.

Invariant: nobody else uses its locks, its queue and its keys, so its checkers see all that happens to them.
"""

import asyncio
import contextlib
import logging
import random
import secrets
import time
from argparse import Namespace
from collections.abc import Iterator

from lockstep import LockstepError, aio

from lockstep_load import record
from lockstep_load.checker import CacheChecker, LockChecker, QueueChecker

NAMESPACE = "loadtest"
# The rest is in seconds. Keys outlive a run, and then go by themselves.
_KEY_TTL = 7 * 24 * 3600
# How soon the messages of a consumer that vanished go to another.
_VISIBILITY = 10
# Enough for a publish that is tried for a minute, and for leases to end after it.
FINISH_LIMIT = 90
_POLL = 0.1
_CALIBRATION = 1.0
# Beyond this share of a processor, latencies tell more of the generator than of the cluster.
_BUSY = 0.7


class Run:
    """One test, in one process."""

    def __init__(self, host: str, options: Namespace) -> None:
        self.name = f"loadtest/{secrets.token_hex(4)}"
        self.random = random.Random(options.seed)
        self.locks = LockChecker(record.violation)
        self.queue = QueueChecker(record.violation)
        self.cache = CacheChecker(record.violation)
        self.is_open = False
        self._endpoints = host.split(",")
        self._options = options
        self._under_way = 0
        self._began = time.monotonic(), time.process_time()

    async def connect(self) -> aio.Client:
        """A new client, which chooses its node at random."""
        files = {name: getattr(self._options, name) for name in ("authority", "certificate", "key", "token_file")}
        return await aio.connect(*self._endpoints, **files)

    async def begin(self) -> None:
        """Create the queue and the namespace, and say what this process can measure."""
        async with await self.connect() as client:
            await client.queue(self.name).create(partitions=4, visibility=_VISIBILITY)
            await client.cache(NAMESPACE).create(default_ttl=_KEY_TTL)
            await self._calibrate(client.cache(NAMESPACE))
        self._began = time.monotonic(), time.process_time()
        self.is_open = True

    @contextlib.contextmanager
    def turn(self) -> Iterator[None]:
        """A user's turn, which `finish` waits for. An error ends it; `record.timed` has counted that."""
        self._under_way += 1
        try:
            with contextlib.suppress(LockstepError):
                yield
        finally:
            self._under_way -= 1

    def delivered(self, data: bytes, partition: int, sequence: int) -> None:
        """Check a message, and record how long it took."""
        number, due = data.split()
        is_first = self.queue.delivered(int(number), (partition, sequence))
        record.result("queue.deliver" if is_first else "queue.deliver[again]", float(due))

    async def consume(self, consumer: aio.Consumer) -> None:
        """Check and acknowledge messages until the consumer is closed."""
        try:
            async for delivery in consumer:
                self.delivered(delivery.data, delivery.partition, delivery.sequence)
                with contextlib.suppress(LockstepError), record.timed("queue.ack"):
                    await delivery.ack()
        except LockstepError as error:
            if self.is_open:  # afterwards the queue is deleted
                record.result("queue.deliver", time.monotonic(), type(error).__name__)

    async def finish(self) -> None:
        """Stop the load, empty the queue, and see that no message is missing."""
        self.is_open = False
        share = (time.process_time() - self._began[1]) / (time.monotonic() - self._began[0])
        advice = ": latencies include its own delays, so add --processes" if share > _BUSY else ""
        logging.info("the generator used %.0f %% of a processor%s", share * 100, advice)
        async with asyncio.timeout(FINISH_LIMIT), await self.connect() as client:
            queue = client.queue(self.name)
            async with asyncio.TaskGroup() as tasks, queue.consumer() as consumer:
                tasks.create_task(self.consume(consumer))
                while self._under_way or await queue.depth() != aio.Depth(0, 0, 0, 0):  # noqa: ASYNC110 - no event tells
                    await asyncio.sleep(_POLL)
            self.queue.emptied()
            await queue.delete()

    async def _calibrate(self, cache: aio.Cache) -> None:
        """Time the cheapest call, a read from a node's memory: most of it is spent in this process."""
        await cache.put(self.name, "calibration")
        began, used, calls = time.monotonic(), time.process_time(), 0
        while (passed := time.monotonic() - began) < _CALIBRATION:
            await cache.get(self.name)
            calls += 1
        most = calls / (time.process_time() - used)
        logging.info(
            "calibration: an idle call takes %.2f ms; %.0f a second fill a processor", passed / calls * 1000, most
        )
