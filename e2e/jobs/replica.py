"""A replica of the drill's job: replica.py blocking|asyncio PERIOD_MS. It prints the events that drill.py judges."""

import asyncio
import os
import sys
import time

import lockstep
from lockstep import aio

PERIOD = int(sys.argv[2]) / 1000


def record(event: str, run: lockstep.Run | aio.Run) -> None:
    """Print a line in one write, because all replicas append to one file."""
    os.write(1, f"{event} {round(run.start.timestamp() * 1000)} {run.token} {sys.argv[1]}\n".encode())


def work(run: lockstep.Run) -> None:
    """Take a fifth of the period."""
    record("began", run)
    time.sleep(PERIOD / 5)
    record("worked", run)
    run.complete()
    record("committed", run)


async def work_in_task(run: aio.Run) -> None:
    """Do as `work` does."""
    record("began", run)
    await asyncio.sleep(PERIOD / 5)
    record("worked", run)
    await run.complete()
    record("committed", run)


async def main() -> None:
    """Run the job with asyncio."""
    async with aio.connect(request_timeout=30) as client:
        await client.job("drill/job", every=PERIOD).run(work_in_task)


if sys.argv[1] == "asyncio":
    asyncio.run(main())
else:
    with lockstep.connect(request_timeout=30) as blocking_client:
        blocking_client.job("drill/job", every=PERIOD).run(work)
