"""Locust's users.

Invariant: each keeps its own schedule, whatever the cluster answers.
"""

import time
from collections.abc import Awaitable, Callable
from contextlib import closing

import gevent
from locust import User, tag, task

from lockstep_load.gateway import Gateway
from lockstep_load.gateway_visit import GatewayVisit
from lockstep_load.loop import wait_for
from lockstep_load.pace import Pace
from lockstep_load.record import timed
from lockstep_load.run import Run
from lockstep_load.visit import Visit

# In seconds. Locust stops users one by one, and without a cluster a client tries for a minute to close in order.
_STOP_LIMIT = 0.5


class _PacedUser(User):
    abstract = True

    def on_start(self) -> None:
        self._run = self.environment.conductor.run
        interval = 1 / self.environment.parsed_options.pace
        # Locust starts users in bursts; a random phase spreads them.
        self._pace = Pace(time.monotonic() + self._run.random.uniform(0, interval), interval)
        gevent.sleep(self.wait_time())

    def wait_time(self) -> float:
        return self._pace.pause(time.monotonic())

    @tag("kill")  # `--tags kill` adds faults, and must not filter the load away
    @task
    def operate(self) -> None:
        self._take_turn(self._pace.take())

    def _take_turn(self, due: float) -> None:
        raise NotImplementedError


class _ClientUser(_PacedUser):
    abstract = True
    operations: tuple[Callable[[Visit, float], Awaitable[None]], ...]
    _visit: Visit | None = None

    def _take_turn(self, due: float) -> None:
        wait_for(self._operate(due))

    def on_stop(self) -> None:
        gevent.spawn(wait_for, self._leave()).join(_STOP_LIMIT)

    async def _operate(self, due: float) -> None:
        if not self._run.is_open:
            return
        with self._run.turn():
            if self._visit is None:
                with timed("client.connect", due):
                    self._visit = Visit(self._run, await self._run.connect())
            await self._run.random.choice(self.operations)(self._visit, due)
            if self._visit.is_over:
                await self._leave()

    async def _leave(self) -> None:
        visit, self._visit = self._visit, None
        if visit is not None:
            await visit.close()


class LockUser(_ClientUser):
    """Takes exclusive and shared locks."""

    operations = (Visit.lock,)


class QueueUser(_ClientUser):
    """Publishes and consumes."""

    operations = (Visit.queue,)


class CacheUser(_ClientUser):
    """Reads and writes keys."""

    operations = (Visit.cache,)


class MixedUser(_ClientUser):
    """Uses all services, the cache most."""

    operations = (Visit.lock, Visit.queue, Visit.cache, Visit.cache)


class GatewayUser(_PacedUser):
    """Uses all services over HTTP and JSON."""

    operations = (GatewayVisit.lock, GatewayVisit.queue, GatewayVisit.cache, GatewayVisit.cache)

    def on_start(self) -> None:
        """Choose a node, and begin to consume."""
        run = self.environment.conductor.run
        self._gateway = Gateway(self.environment.parsed_options, run.random)
        self._visit = GatewayVisit(run, self._gateway)
        self._has_left = False
        gevent.spawn(self._consume, run)
        super().on_start()

    def on_stop(self) -> None:
        """Leave; its session expires."""
        self._has_left = True
        self._gateway.close()

    def _consume(self, run: Run) -> None:
        with closing(Gateway(self.environment.parsed_options, run.random)) as gateway:
            visit = GatewayVisit(run, gateway)
            while run.is_open and not self._has_left:
                with run.turn():
                    visit.consume()

    def _take_turn(self, due: float) -> None:
        if self._run.is_open:
            with self._run.turn():
                self._run.random.choice(self.operations)(self._visit, due)
