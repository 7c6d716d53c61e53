"""A schedule by its name: the cluster publishes its message at the times of a cron expression.

Invariant: only the nodes read cron expressions and time zones.
"""

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Self

from lockstep.arguments import integer, text
from lockstep.connection.nodes import Nodes
from lockstep.connection.wire import SCHEDULES
from lockstep.errors import InvalidArgumentError
from lockstep.locks.view import moment
from lockstep.queues.message import Message, to_wire

__all__ = ["Schedule", "ScheduleInfo"]

# What the cluster takes.
_MAX_CATCH_UP = 1_000


@dataclass(frozen=True)
class ScheduleInfo:
    """A schedule, as the cluster describes it."""

    name: str
    cron: str
    time_zone: str
    queue: str | None
    topic: str | None
    message: Message | None
    """None in a list."""
    catch_up: int
    is_paused: bool
    next: datetime | None
    """The oldest time that is not published yet; None while it is paused."""
    last: datetime | None
    """The latest time that is published."""
    skipped: int
    """How many times were too old for `catch_up`."""
    error: str
    """Why the last try has failed, and is being repeated; empty if it has not."""
    maker: str
    """The user who put it last. It publishes only while that user may."""
    manager: str
    """What alone may change it, such as a Kubernetes object; empty if anybody may."""

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `Schedule`."""
        return cls(
            name=of.name,
            cron=of.spec.cron,
            time_zone=of.spec.time_zone,
            queue=of.spec.queue or None,
            topic=of.spec.topic or None,
            message=Message.from_wire(of.spec.message) if of.spec.HasField("message") else None,
            catch_up=of.spec.catch_up,
            is_paused=of.paused,
            next=moment(of.next_ms) if of.next_ms else None,
            last=moment(of.last_ms) if of.last_ms else None,
            skipped=of.skipped,
            error=of.error,
            maker=of.maker,
            manager=of.manager,
        )


class Schedule:
    """One schedule. Each of its times is published exactly once, with no client running.

    A message's header `lockstep-scheduled-ms` has its time, in Unix milliseconds, and `lockstep-schedule` this name.
    """

    def __init__(self, nodes: Nodes, name: str) -> None:
        """Name a schedule, which may not exist yet."""
        self._nodes = nodes
        self.name = name

    async def put(
        self,
        message: Message | bytes | str,
        *,
        cron: str,
        time_zone: str = "UTC",
        queue: str | None = None,
        topic: str | None = None,
        catch_up: int = 100,
    ) -> None:
        """Create the schedule, or replace what it publishes and when. A program may call this at every start.

        The message goes to a `queue` or a `topic`, and has no delay or id. After an outage, `catch_up` times before the
        latest are still published.
        """
        if (queue is None) == (topic is None):
            raise InvalidArgumentError("a schedule takes either queue or topic")
        spec = {
            "cron": text("cron", cron),
            "time_zone": text("time_zone", time_zone),
            "message": to_wire(message),
            "catch_up": integer("catch_up", catch_up, 0, _MAX_CATCH_UP),
        }
        spec |= {"queue": text("queue", queue)} if topic is None else {"topic": text("topic", topic)}
        await self._nodes.call(SCHEDULES.PutSchedule, SCHEDULES.PutSchedule.request(name=self.name, spec=spec))

    async def describe(self) -> ScheduleInfo:
        """What it publishes, and how far it has got."""
        found = await self._nodes.call(SCHEDULES.GetSchedule, SCHEDULES.GetSchedule.request(name=self.name))
        return ScheduleInfo.from_wire(found.schedule)

    async def pause(self) -> None:
        """Stop publishing. A message that is under way may still arrive."""
        await self._nodes.call(SCHEDULES.PauseSchedule, SCHEDULES.PauseSchedule.request(name=self.name))

    async def resume(self) -> None:
        """Go on with the next time. Those of the pause are left out."""
        await self._nodes.call(SCHEDULES.ResumeSchedule, SCHEDULES.ResumeSchedule.request(name=self.name))

    async def delete(self, *, force: bool = False) -> None:
        """Delete the schedule; with `force`, even if something else manages it. What it has published stays."""
        manager = (await self.describe()).manager if force else ""
        request = SCHEDULES.DeleteSchedule.request(name=self.name, manager=manager)
        await self._nodes.delete(SCHEDULES.DeleteSchedule, request)
