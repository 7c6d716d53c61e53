"""The examples work with TLS, one address and the least rights, while one node after another is killed."""

import contextlib
import os
import signal
import subprocess
import urllib.request
from datetime import datetime
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest
from cluster import NODES, program, until
from deployment import Deployment
from programs import EXAMPLES, Program, killed, options_of

import lockstep

# Jobs before each kill: more than the workers finish at once.
JOBS = 40


def test_each_is_under_40_lines() -> None:
    lines = {file.name: len(file.read_text().splitlines()) for file in (EXAMPLES / "python").rglob("*.py")}
    assert max(lines.values()) < 40, lines


def test_worker_pools(deployment: Deployment, name: str, tmp_path: Path) -> None:
    user = deployment.user("pools", f"queue use {name}/*")
    commands = {
        "plain": ["worker_pool.py"],
        "multiprocessing": ["worker_processes.py"],
        "gunicorn": ["-m", "gunicorn", "--bind", "127.0.0.1:0", "web_app:app"],
        "gevent": ["-m", "gunicorn", "--bind", "127.0.0.1:0", "-k", "gevent", "web_app:app"],
    }
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(lockstep.connect(deployment.endpoint, **options_of(deployment, deployment.admin)))
        queues = {kind: client.queue(f"{name}/{kind}") for kind in commands}
        pools = {
            kind: stack.enter_context(
                Program(user.environment, tmp_path / kind, *command, JOBS_QUEUE=queues[kind].name, HOME=str(tmp_path))
            )
            for kind, command in commands.items()
        }
        urls = [
            until("it listens", partial(pools[kind].said, r"Listening at: (\S+) .*"))[0]
            for kind in ("gunicorn", "gevent")
        ]
        names = {queue.name for queue in queues.values()}
        until("the queues exist", lambda: names <= {it.name for it in client.list_queues(page_size=1_000).items})
        until("all processes consume", lambda: [queue.depth().consumers for queue in queues.values()] == [1, 2, 2, 2])
        producers = [queues[kind].producer() for kind in ("plain", "multiprocessing")]
        sent: list[str] = []

        def publish(count: int) -> None:
            for job in map(str, range(len(sent), len(sent) + count)):
                answers = [producer.send(job) for producer in producers]
                for url in urls:
                    urllib.request.urlopen(url, job.encode(), timeout=60).close()
                assert all(answer.result() for answer in answers)
                sent.append(job)

        for node in range(NODES):
            publish(JOBS)
            with killed(deployment, node):
                publish(JOBS // 4)
                until(
                    "all jobs are done", lambda: all(set(it.said(r"done (\d+)")) == set(sent) for it in pools.values())
                )
        for kind, pool in pools.items():
            until("all jobs are acknowledged", lambda kind=kind: queues[kind].depth() == lockstep.Depth(0, 0, 0, 0))
            pool.stop()
            assert queues[kind].describe().totals.acknowledged == len(sent)
            assert len(set(pool.said(r"(\d+) done \d+"))) == (1 if kind == "plain" else 2)


def test_cron_singleton(deployment: Deployment, tmp_path: Path) -> None:
    environment = deployment.user("cron", "lock use cron/report").environment
    replicas: list[Program] = []

    def start() -> Program:
        replicas.append(Program(environment, tmp_path / str(len(replicas)), "cron_singleton.py", PERIOD="0.2"))
        return replicas[-1]

    def periods(*programs: Program) -> list[datetime]:
        runs = sorted((int(token), at) for it in programs for at, token in it.said(r"period (\S+) token (\d+)"))
        return [datetime.fromisoformat(at) for _, at in runs]

    def await_runs(*programs: Program) -> None:
        before = len(periods(*programs))
        until("the job runs", lambda: len(periods(*programs)) >= before + 3)

    with start() as first, contextlib.ExitStack() as stack:
        await_runs(first)
        second = stack.enter_context(start())
        for node in range(NODES):
            with killed(deployment, node):
                await_runs(first, second)
        first.stop()
        await_runs(second)
        second.stop()
    # The periods in which no replica ran are made up for.
    with start() as third:
        await_runs(third)
        third.stop()
    steps = [(late - early).total_seconds() for early, late in pairwise(periods(*replicas))]
    assert set(steps) <= {0, 0.2}
    assert steps.count(0) <= sum(len(it.said("failed for the period .*")) for it in replicas)


@pytest.mark.parametrize("signals", [1, 2])
def test_a_signal_to_all_processes_counts_once(deployment: Deployment, name: str, tmp_path: Path, signals: int) -> None:
    user = deployment.user("processes", f"queue use {name}")
    variables = {"JOBS_QUEUE": name, "JOB_SECONDS": "1" if signals == 1 else "600"}
    with (
        Program(user.environment, tmp_path / "log", "worker_processes.py", **variables) as pool,
        lockstep.connect(deployment.endpoint, **options_of(deployment, user)) as client,
    ):
        queue = client.queue(name)
        queue.declare()
        until("both consume", lambda: queue.depth().consumers == 2)
        queue.producer().publish("1")
        until("the job runs", lambda: pool.said("began 1"))
        os.killpg(pool.process.pid, signal.SIGTERM)
        if signals == 2:
            os.killpg(pool.process.pid, signal.SIGINT)
        assert (pool.process.wait(60), pool.said("done (1)")) == ((0, ["1"]) if signals == 1 else (1, []))


def test_read_through_cache(deployment: Deployment, tmp_path: Path) -> None:
    environment = deployment.user("profiles", "cache use profiles", "lock use cache-load/profiles/*").environment
    with contextlib.ExitStack() as stack:
        readers = [
            stack.enter_context(Program(environment, tmp_path / str(n), "read_through_cache.py")) for n in range(3)
        ]
        asked: list[str] = []

        def ask(*users: str) -> None:
            asked.extend(users)
            for reader in readers:
                reader.process.stdin.write("".join(f"{user}\n" for user in users).encode())

        def await_answers() -> None:
            expected = [user.title() for user in asked]
            until("all have answered", lambda: all(reader.said(r"hello (\w+)") == expected for reader in readers))

        ask("ann")
        await_answers()
        for node in range(NODES):
            ask(f"early{node}")
            with killed(deployment, node):
                ask("ann", f"late{node}", f"early{node}")
                await_answers()
        assert sorted(user for reader in readers for user in reader.said(r"querying (\w+)")) == sorted(set(asked))


def test_rust(deployment: Deployment) -> None:
    if not (example := program("examples/first_hour")).exists():
        pytest.skip("it is not built: make test-programs")
    user = deployment.user("rust", "lock use invoices/*", "queue use letters", "cache use themes")
    said = subprocess.check_output([example], env=os.environ | user.environment, text=True, timeout=90)
    assert '"hello", try 2' in said
