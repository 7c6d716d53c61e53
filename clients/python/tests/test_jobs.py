"""Jobs that run once for each period."""

import asyncio
import re
import signal
import subprocess
import threading
import time
import urllib.request
from datetime import datetime, timedelta

import pytest
from cluster import Cluster, until

import lockstep
from lockstep import aio

TENTH = timedelta(seconds=0.1)
YEAR = 366 * 86_400


def test_a_failed_run_is_logged_and_repeated(cluster: Cluster, name: str, caplog: pytest.LogCaptureFixture) -> None:
    starts: list[datetime] = []
    stop = threading.Event()

    def handle(run: lockstep.Run) -> None:
        starts.append(run.start)
        if len(starts) == 1:
            raise OSError("the database is away")
        if len(starts) == 3:
            stop.set()

    with lockstep.connect(*cluster.endpoints) as client:
        job = client.job(name, every=0.1, offset=0.03, catch_up=10_000)
        job.run(handle, stop=stop)
        with job.next() as run:
            starts.append(run.start)
    assert [(start - starts[0]) / TENTH for start in starts] == [0, 0, 1, 2]
    assert starts[0].microsecond % 100_000 == 30_000
    assert "the database is away" in caplog.text


def test_a_run_belongs_to_its_thread(cluster: Cluster, name: str) -> None:
    stop = threading.Event()

    def handle(run: lockstep.Run) -> None:
        stop.set()
        with pytest.raises(lockstep.DeadlockError):
            client.lock(run.name, timeout=1)

    with lockstep.connect(*cluster.endpoints) as client:
        job = client.job(name, every=YEAR)
        job.run(handle, stop=stop)
        assert job.due() is None
        with client.job(f"{name}/due", every=YEAR).due() as due, client.job(f"{name}/next", every=YEAR).next() as run:
            handle(due)
            handle(run)


def test_a_job_inside_a_block_of_its_own_lock_is_a_deadlock(
    cluster: Cluster, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lockstep.locks.owner._SELF_WAIT", 0.05)
    with lockstep.connect(*cluster.endpoints) as client:
        job = client.job(name, every=0.1)
        for outer in (lambda: client.lock(name), job.next):
            with outer():
                for ask in (job.due, job.next, lambda: job.run(print)):
                    with pytest.raises(lockstep.DeadlockError, match="this thread already holds"):
                        ask()


async def test_a_job_waits_for_a_lock_of_its_task_only_if_that_can_end(
    client: aio.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def outlast_the_limit() -> None:
        while not (await client.get_lock(name)).waiters:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.02)
        with pytest.raises(lockstep.LockTimeoutError):
            await client.lock(name, timeout=0.3, owner="")

    async def finish(run: aio.Run) -> None:
        async with run:
            await outlast_the_limit()

    monkeypatch.setattr("lockstep.locks.owner._SELF_WAIT", 0.05)
    job = client.job(name, every=0.1)
    async with client.lock(name):
        coming = asyncio.ensure_future(job.next())
        await outlast_the_limit()
    finishing = asyncio.create_task(finish(await coming))
    async with job.next():
        await finishing
        for ask in (job.due, job.next):
            with pytest.raises(lockstep.DeadlockError, match="this task already holds"):
                await ask()


def test_a_signal_lets_the_run_finish(cluster: Cluster, name: str) -> None:
    with lockstep.connect(*cluster.endpoints) as client:
        job = client.job(name, every=YEAR)
        job.run(lambda _: signal.raise_signal(signal.SIGTERM))
        assert job.due() is None


async def test_a_handler_that_hangs_is_cancelled_and_completes_nothing(client: aio.Client, name: str) -> None:
    starts: list[datetime] = []
    stop = asyncio.Event()

    async def hang(run: aio.Run) -> None:
        starts.append(run.start)
        stop.set()
        await asyncio.Event().wait()

    await client.job(name, every=YEAR, max_hold=1).run(hang, stop=stop)
    async with await client.job(name, every=YEAR).due() as run:
        assert starts == [run.start]
    assert run.is_completed


async def test_skipped_periods_are_reported(client: aio.Client, name: str, caplog: pytest.LogCaptureFixture) -> None:
    job = client.job(name, every=0.1, catch_up=0)
    async with job.next() as first:
        pass
    while not (late := await job.next()).skipped:
        await late.release()
    await late.complete()
    assert late.start - first.start == (late.skipped + 1) * TENTH
    assert f"skips {late.skipped} periods" in caplog.text


async def test_a_period_that_is_far_away_is_reported(
    node: Cluster, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with aio.connect(*node.endpoints) as client:
        # This period has just begun, whatever the date.
        yearly = client.job(name, every=YEAR, offset=int(time.time() - 60) % YEAR)
        async with yearly.next():
            pass
        assert (await yearly.due(), "more than a period" in caplog.text) == (None, False)
        assert (await client.job(name, every=60).due(), "more than a period" in caplog.text) == (None, True)


async def test_a_wrong_job_is_refused(client: aio.Client, name: str) -> None:
    for wrong in ({"every": 0}, {"every": "1h"}, {"offset": 60}, {"catch_up": -1}, {"max_hold": 0}):
        with pytest.raises(lockstep.InvalidArgumentError, match=next(iter(wrong))):
            client.job(name, **{"every": 60} | wrong)
    for wrong in (
        {},
        {"every": 60, "cron": "@daily"},
        {"every": 60, "time_zone": "UTC"},
        {"cron": "@daily", "offset": 1},
    ):
        with pytest.raises(lockstep.InvalidArgumentError, match="either every"):
            client.job(name, **wrong)
    for job in (client.job("", every=60), client.job(name, cron="at noon")):
        with pytest.raises(lockstep.RefusedError, match="INVALID_ARGUMENT"):
            await job.next()
    with pytest.raises(TypeError, match="handler"):
        await client.job(name, every=60).run(lambda _: None)


async def test_the_pause_doubles_while_one_period_fails(client: aio.Client, name: str) -> None:
    job = client.job(name, every=YEAR)
    run = await job.next()
    await run.release()
    assert [job._pause_after(run) for _ in range(8)] == [5, 10, 20, 40, 80, 160, 300, 300]
    run.start += TENTH
    assert job._pause_after(run) == 5


async def test_the_pause_after_a_failure_is_at_most_a_period_of_the_calendar(client: aio.Client, name: str) -> None:
    job = client.job(name, cron="*/2 * * * * *")
    run = await job.next()
    await run.release()
    assert (run.length, job._pause_after(run)) == (2, 2)


def test_an_operator_sees_a_due_period_and_skips_it(node: Cluster, name: str) -> None:
    def due_age() -> float:
        with urllib.request.urlopen(f"http://{node.http_addresses[0]}/metrics") as answer:
            found = re.search(rf'^lockstep_job_due_age_seconds{{name="{name}".*}} (.*)', answer.read().decode(), re.M)
        return float(found[1]) if found else -1

    skip = ("job", "skip", name, "--every", "366d")
    with pytest.raises(subprocess.CalledProcessError):
        node.ctl(*skip)
    with lockstep.connect(*node.endpoints) as client:
        job = client.job(name, every=YEAR)
        job.next().release()
        until("the period is due", lambda: due_age() > 0)
        for wrong in (("--every", "30d"), ("--every", "366d", "--offset", "1h")):
            with pytest.raises(subprocess.CalledProcessError):
                node.ctl("job", "skip", name, *wrong)
        node.ctl(*skip)
        assert (job.due(), due_age()) == (None, 0)
