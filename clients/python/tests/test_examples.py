"""The applications in examples/ work, while one node after another is killed."""

import contextlib
import os
import re
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import NODES, Cluster, until

import lockstep

EXAMPLES = Path(__file__).parents[3] / "examples"
# Jobs before each kill: more than the workers finish at once.
JOBS = 40


class Program:
    """An example that runs, in a process group of its own."""

    def __init__(self, cluster: Cluster, log: Path, *arguments: str, **variables: str) -> None:
        self._log = log
        environment = os.environ | variables | {"LOCKSTEP_ENDPOINTS": ",".join(cluster.endpoints)}
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-B", *arguments],
                cwd=EXAMPLES / "python",
                env=environment,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                bufsize=0,
                process_group=0,
            )

    def said(self, pattern: str) -> list[str]:
        return re.findall(pattern + "\n", self._log.read_text())

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(60) == 0
        assert "Traceback" not in self._log.read_text()

    def __enter__(self) -> "Program":
        return self

    def __exit__(self, *_: object) -> None:
        with self.process:
            if self.process.poll() is None:
                os.killpg(self.process.pid, signal.SIGKILL)
        print(self._log.read_text()[-4_000:])  # shown after a failure


@contextlib.contextmanager
def killed(cluster: Cluster, node: int) -> Iterator[None]:
    cluster.kill(node)
    try:
        yield
    finally:
        cluster.restart(node)


def test_each_is_under_40_lines() -> None:
    lines = {file.name: len(file.read_text().splitlines()) for file in (EXAMPLES / "python").glob("*.py")}
    assert max(lines.values()) < 40, lines


def test_worker_pools(cluster: Cluster, name: str, tmp_path: Path) -> None:
    commands = {
        "plain": ["worker_pool.py"],
        "multiprocessing": ["worker_processes.py"],
        "gunicorn": ["-m", "gunicorn", "--bind", "127.0.0.1:0", "web_app:app"],
    }
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(lockstep.connect(*cluster.endpoints, request_timeout=30))
        queues = {kind: client.queue(f"{name}/{kind}") for kind in commands}
        pools = {
            kind: stack.enter_context(
                Program(cluster, tmp_path / kind, *command, JOBS_QUEUE=queues[kind].name, HOME=str(tmp_path))
            )
            for kind, command in commands.items()
        }
        (url,) = until("gunicorn listens", lambda: pools["gunicorn"].said(r"Listening at: (\S+) .*"))
        names = {queue.name for queue in queues.values()}
        until("the queues exist", lambda: names <= {it.name for it in client.list_queues(page_size=1_000).items})
        until("all processes consume", lambda: [queue.depth().consumers for queue in queues.values()] == [1, 2, 2])
        producers = [queues[kind].producer() for kind in ("plain", "multiprocessing")]
        sent: list[str] = []

        def publish(count: int) -> None:
            for job in map(str, range(len(sent), len(sent) + count)):
                answers = [producer.send(job) for producer in producers]
                urllib.request.urlopen(url, job.encode(), timeout=60).close()
                assert all(answer.result() for answer in answers)
                sent.append(job)

        for node in range(NODES):
            publish(JOBS)
            with killed(cluster, node):
                publish(JOBS // 4)
                until(
                    "all jobs are done", lambda: all(set(it.said(r"done (\d+)")) == set(sent) for it in pools.values())
                )
        for kind, pool in pools.items():
            until("all jobs are acknowledged", lambda kind=kind: queues[kind].depth() == lockstep.Depth(0, 0, 0, 0))
            pool.stop()
            assert queues[kind].describe().totals.acknowledged == len(sent)
            assert len(set(pool.said(r"(\d+) done \d+"))) == (1 if kind == "plain" else 2)


def test_cron_singleton(cluster: Cluster, tmp_path: Path) -> None:
    with (
        Program(cluster, tmp_path / "first", "cron_singleton.py", PERIOD="0.2") as first,
        Program(cluster, tmp_path / "second", "cron_singleton.py", PERIOD="0.2") as second,
        lockstep.connect(*cluster.endpoints, request_timeout=30) as client,
    ):

        def ticks(*programs: Program) -> list[tuple[int, int]]:
            return sorted(
                (int(tick), int(token)) for it in programs for tick, token in it.said(r"tick (\d+) token (\d+)")
            )

        def await_ticks(*programs: Program) -> None:
            before = len(ticks(*programs))
            until("the job runs", lambda: len(ticks(*programs)) >= before + 3)

        until("one stands by", lambda: client.get_lock("cron/report").waiters)
        for node in range(NODES):
            with killed(cluster, node):
                token = client.leader("cron/report").token  # answered once the shard has a leader again
                await_ticks(first, second)
        leader, other = (first, second) if token in dict(ticks(first)).values() else (second, first)
        leader.stop()
        await_ticks(other)
        other.stop()
        numbers, tokens = zip(*ticks(first, second), strict=True)
        assert len(set(numbers)) == len(numbers)
        assert list(tokens) == sorted(tokens)
        assert tokens[-1] > token


def test_read_through_cache(cluster: Cluster, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(Program(cluster, tmp_path / str(n), "read_through_cache.py")) for n in range(3)]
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
            with killed(cluster, node):
                ask("ann", f"late{node}", f"early{node}")
                await_answers()
        assert sorted(user for reader in readers for user in reader.said(r"querying (\w+)")) == sorted(set(asked))


def test_typescript(cluster: Cluster) -> None:
    program = EXAMPLES / "typescript/dist/orders.js"
    if not program.exists():
        pytest.skip("it is not built: make typescript-example")
    environment = os.environ | {"LOCKSTEP_ENDPOINTS": cluster.endpoints[0]}
    said = subprocess.run(["node", program], env=environment, capture_output=True, text=True, timeout=90, check=False)
    expected = r"orders/42 is number 1, under token \d+\na second holder is refused\nacknowledged\n"
    assert (said.returncode, bool(re.fullmatch(expected, said.stdout))) == (0, True), said
