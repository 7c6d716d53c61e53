"""Begins and ends tests, whether this process runs alone, as master or as worker.

Invariant: the verdict waits until every process has checked its messages, and says so if one has not.
"""

import contextlib
import logging
from collections.abc import Iterator
from typing import Any

import gevent
from gevent.event import Event
from locust.env import Environment
from locust.runners import MasterRunner, WorkerRunner

from lockstep_load import verdict
from lockstep_load.loop import wait_for
from lockstep_load.run import FINISH_LIMIT, Run
from lockstep_load.users import GatewayUser

# Default goals for p99, in milliseconds. After a kill, operations wait for an election, a lease, and those before them.
_P99, _P99_WITH_KILLS = 500, 10_000
# Seconds for a worker's answer to arrive once it has finished.
_ANSWER_LIMIT = 10


class Conductor:
    """Listens to Locust's events."""

    def __init__(self, environment: Environment) -> None:
        self.run: Run | None = None
        self._environment = environment
        self._runner = environment.runner
        self._problems: list[str] = []
        self._nodes = None
        self._killer: gevent.Greenlet | None = None
        self._is_stopping = Event()
        self._workers: dict[str, Event] = {}
        """Whether each has finished."""
        if not isinstance(self._runner, MasterRunner):
            environment.events.test_start.add_listener(self._begin_run)
            environment.events.test_stopping.add_listener(self._finish_run)
        if isinstance(self._runner, WorkerRunner):
            self._runner.register_message("finish", self._finish_for_master, concurrent=True)
        else:
            self._lead()

    @property
    def _kills(self) -> bool:
        return "kill" in (self._environment.parsed_options.tags or ())

    def _lead(self) -> None:
        environment = self._environment
        if environment.host and self._kills:
            logging.error("--tags kill ends only nodes that the test has started: leave --host out")
            raise SystemExit(verdict.BROKEN)
        if not environment.host:
            from lockstep_load.nodes import Nodes  # noqa: PLC0415 - needs the repository, which the image lacks

            self._nodes = Nodes()
            environment.host = self._nodes.host
            environment.parsed_options.gateway = self._nodes.gateway
        if not environment.parsed_options.gateway:
            environment.user_classes = [user for user in environment.user_classes if user is not GatewayUser]
            environment.available_user_classes.pop(GatewayUser.__name__)
            if not environment.user_classes:
                logging.error("GatewayUser needs --gateway beside --host")
                raise SystemExit(verdict.BROKEN)
        self._runner.register_message("finished", self._worker_finished)
        environment.events.test_start.add_listener(self._start)
        environment.events.test_stopping.add_listener(self._stop)
        environment.events.quitting.add_listener(self._judge)

    @contextlib.contextmanager
    def _attempt(self, what: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            logging.exception("cannot %s", what)
            self._problems.append(f"cannot {what}: {error!r}")

    def _begin_run(self, **_: Any) -> None:
        self.run = Run(self._environment.host, self._environment.parsed_options)
        with self._attempt("begin"):
            wait_for(self.run.begin())

    def _finish_run(self, **_: Any) -> None:
        if self.run is not None and self.run.is_open:
            with self._attempt("empty the queue"):
                wait_for(self.run.finish())

    def _finish_for_master(self, **_: Any) -> None:
        self._finish_run()
        self._runner._send_stats()  # Locust sends them every 3 s, which may be after the verdict
        self._runner.send_message("finished", self._problems)

    def _worker_finished(self, msg: Any, **_: Any) -> None:
        self._problems += msg.data
        self._workers.setdefault(msg.node_id, Event()).set()

    def _start(self, **_: Any) -> None:
        logging.info("--seed %d", self._environment.parsed_options.seed)
        self._is_stopping.clear()
        if isinstance(self._runner, MasterRunner):
            self._workers = {name: Event() for name in self._runner.clients}
        if self._kills:
            self._killer = gevent.spawn(self._kill)

    def _kill(self) -> None:
        with self._attempt("start a node again"):
            self._nodes.kill_in_turn(self._environment.parsed_options.kill_every, self._is_stopping)

    def _stop(self, **_: Any) -> None:
        self._is_stopping.set()
        if self._workers:
            self._runner.send_message("finish")
            present = [done for name, done in self._workers.items() if name in self._runner.clients]
            gevent.wait(present, FINISH_LIMIT + _ANSWER_LIMIT)
            self._problems += [f"{name} did not finish" for name, done in self._workers.items() if not done.is_set()]
            self._workers = {}
        if self._killer is not None:
            self._killer.join()

    def _judge(self, **_: Any) -> None:
        self._runner.stop()  # after Ctrl-C the test still runs
        options = self._environment.parsed_options
        rows = [
            verdict.Row(
                of.name,
                of.num_requests,
                of.num_failures,
                of.total_rps,
                *map(of.get_response_time_percentile, (0.5, 0.99)),
            )
            for of in self._environment.stats.entries.values()
        ]
        problems = self._problems + [f"a user raised {error['msg']}" for error in self._runner.exceptions.values()]
        if self._nodes is not None:
            problems += self._nodes.stop()
        max_p99 = options.max_p99 or (_P99_WITH_KILLS if self._kills else _P99)
        code, why = verdict.judge(rows, problems, max_p99=max_p99, max_failures=options.max_failures)
        self._environment.process_exit_code = code
        # Last, below Locust's own tables.
        self._environment.events.quit.add_listener(lambda **_: print(f"{verdict.table(rows)}\n\n{why}"))
        if self._nodes is not None:
            self._nodes.clean_up(keep=code == verdict.VIOLATED or bool(problems))
