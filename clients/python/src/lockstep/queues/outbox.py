"""The messages of a producer that have no answer yet.

Invariants: a message keeps its number for as long as a try of it may have been stored, so it is stored once; the
cluster is told that numbers are answered only once they are; messages are sent in their order, those that have to be
sent again first.
"""

import asyncio
import secrets
from collections import deque
from dataclasses import dataclass
from typing import Any, NamedTuple

from lockstep import traces
from lockstep.connection import clock
from lockstep.connection.wire import QUEUES, TOPICS
from lockstep.errors import (
    LockstepError,
    RefusedError,
    UnknownOutcomeError,
    UnreachableError,
    given_up,
    in_doubt,
    refusal,
)
from lockstep.queues.send_log import SendLog

__all__ = ["Outbox", "Published"]

# What the cluster takes in one request.
_MAX_MESSAGES = 4_096
_MAX_BYTES = 1 << 20
# What a message takes in a request beside its own bytes: a tag and a length.
_FRAMING = 8
# What a message takes in memory beside its own bytes.
_OVERHEAD = 256
# How long a message is tried, in seconds: enough for several elections, and far below the hour for which the cluster
# remembers what a producer has sent.
_LIMIT = 60.0


class Published(NamedTuple):
    """Where a message is stored; None for both if an earlier try, or a message of the same id, was stored before.

    For a topic, both are 0 instead of a place.
    """

    partition: int | None
    sequence: int | None


@dataclass(eq=False, slots=True)
class _Pending:
    message: Any
    size: int
    started: float
    answer: asyncio.Future[Published]
    is_awaited: bool
    """True if its caller is sure to hear of a failure."""
    span: Any
    """None unless the application traces."""
    producer: int = 0
    """The id under which it has its number; 0 before it is sent."""
    in_doubt: bool = False
    """True if a try of it may have been stored."""
    is_partial: bool = False
    """True if one subscription of its topic has refused it: the others may have it."""
    last: LockstepError | None = None
    """Why it has to be sent again."""


class Outbox:
    """All of them, the oldest first."""

    def __init__(self, name: str, *, is_topic: bool = False) -> None:
        """Choose a random id for the producer of a queue or topic."""
        self.service = TOPICS if is_topic else QUEUES
        """Where its requests go."""
        self._name = name
        self._destination = {"topic" if is_topic else "queue": name}
        self.log = SendLog(f"{'topic' if is_topic else 'queue'} {name!r}")
        self._loop = asyncio.get_running_loop()
        self._producer = _new_id()
        self._next_number = 1
        self._pending: deque[_Pending] = deque()
        self._under_way: list[_Pending] = []
        self._has_stray = False
        """True if a request may still be on its way to the cluster, although its messages are answered by now."""
        self.size = 0
        """Bytes of all messages without an answer, with an overhead that bounds their number too."""

    def __len__(self) -> int:
        """How many messages have no answer."""
        return len(self._pending)

    @property
    def time_left(self) -> float:
        """For how many seconds the oldest message is still tried."""
        return self._pending[0].started + _LIMIT - clock.now()

    def put(self, message: Any, *, is_awaited: bool = False) -> asyncio.Future[Published]:
        """Take a message, and return what will say that it is stored."""
        answer: asyncio.Future[Published] = self._loop.create_future()
        span = traces.send(self._name, message)
        pending = _Pending(message, message.ByteSize() + _FRAMING, clock.now(), answer, is_awaited, span)
        self._pending.append(pending)
        self.size += pending.size + _OVERHEAD
        return answer

    def rename(self, producer_id: int) -> None:
        """Take another id. Only before the first request."""
        self._producer = producer_id

    def answers(self) -> list[asyncio.Future[Published]]:
        """Those that are awaited."""
        return [pending.answer for pending in self._pending]

    def farewell(self) -> Any:
        """The request that frees the producer's place. None if it has none, or a stray request may still need it."""
        if self._has_stray or self._next_number == 1:
            return None
        request = self.service.CloseProducer.request(**self._destination, producer_id=self._producer)
        self._producer, self._next_number = _new_id(), 1
        return request

    def request(self) -> Any:
        """The next request: from the first message on, as many as it takes."""
        first = self._pending[0].producer or self._producer
        size = 0
        self._under_way = []
        for pending in self._pending:
            size += pending.size
            is_full = len(self._under_way) == _MAX_MESSAGES or size > _MAX_BYTES
            if (pending.producer or self._producer) != first or (is_full and self._under_way):
                break
            if not pending.producer:
                pending.producer, pending.message.number = self._producer, self._next_number
                self._next_number += 1
            self._under_way.append(pending)
        # Numbers ascend, so the first message has the lowest that is not answered.
        return self.service.Publish.request(
            **self._destination,
            messages=[pending.message for pending in self._under_way],
            producer_id=first,
            answered_below=self._under_way[0].message.number,
        )

    def answered(self, results: Any) -> float | None:
        """The request under way was answered. How long to wait before the next one, if some have to be sent again."""
        if len(results) != len(self._under_way):
            return self.failed(UnknownOutcomeError("the node answered for another number of messages"))
        pause = None
        for pending, result in zip(self._under_way, results, strict=True):
            match result.WhichOneof("result"):
                case "stored":
                    place = result.stored
                    self._conclude(pending, Published(place.partition, place.sequence))
                case "duplicate":
                    self._conclude(pending, Published(None, None))
                case "failure":
                    pause = _longer(pause, self._refused(pending, refusal(result.failure)))
                case _:  # something that a newer server says
                    pending.in_doubt, pause = True, pause or 0.0
        return pause

    def failed(self, error: LockstepError) -> float | None:
        """The request under way was refused as a whole, or not answered, or not sent; otherwise as `answered`."""
        pause = None
        for pending in self._under_way:
            if isinstance(error, RefusedError):
                pause = _longer(pause, self._refused(pending, error))
            else:
                pending.in_doubt |= isinstance(error, UnknownOutcomeError)
                self._has_stray |= pending.in_doubt
                pending.last = error
                pause = 0.0
        return pause

    def expire(self) -> None:
        """Give up the messages that were tried for too long. Only while no request is under way.

        The later ones of their keys go too: stored, they would be ahead of a message that the caller sends again.
        """
        keys: dict[str, LockstepError | None] = {}
        while self._pending and clock.now() - self._pending[0].started >= _LIMIT:
            pending = self._pending[0]
            if pending.message.key:
                keys.setdefault(pending.message.key, pending.last)
            self._give_up(pending)
        if not keys:
            return
        # In one pass, each from the front: taking them out of the middle would be quadratic.
        for _ in range(len(self._pending)):
            pending = self._pending[0]
            if pending.message.key in keys:
                pending.last = pending.last or keys[pending.message.key]
                self._give_up(pending)
            else:
                self._pending.rotate(-1)

    def _give_up(self, pending: _Pending) -> None:
        if pending.in_doubt:
            self._conclude(pending, UnknownOutcomeError(f"no answer within {_LIMIT:g} s ({pending.last})"))
        elif isinstance(pending.last, RefusedError) and pending.last.reason:
            self._conclude(pending, given_up(pending.last))
        else:
            self._conclude(pending, UnreachableError(f"no node took the message within {_LIMIT:g} s ({pending.last})"))

    def _refused(self, pending: _Pending, error: RefusedError) -> float | None:
        """A message was refused. How long to wait, if it has to be sent again."""
        pending.is_partial |= "subscription" in error.metadata
        if error.reason == "PRODUCER_FORGOTTEN":
            if pending.in_doubt:
                self._conclude(pending, UnknownOutcomeError(str(error)))
                return None
            if pending.producer == self._producer:
                self._producer, self._next_number = _new_id(), 1
            pending.producer = 0
        elif not error.is_transient and not error.retry_after:
            # Only a refusal of the message itself holds for an earlier try too.
            is_unknown = pending.in_doubt and error.reason not in {"INVALID_ARGUMENT", "MESSAGE_TOO_LARGE"}
            self._conclude(pending, UnknownOutcomeError(str(error)) if is_unknown else error)
            return None
        pending.in_doubt |= error.is_in_doubt
        self._has_stray |= pending.in_doubt
        pending.last = error
        return error.retry_after

    def _conclude(self, pending: _Pending, result: Published | LockstepError) -> None:
        self._pending.remove(pending)
        self.size -= pending.size + _OVERHEAD
        if pending.span is not None:
            traces.end(pending.span, None if isinstance(result, Published) else result)
        if isinstance(result, Published):
            if not pending.answer.done():
                pending.answer.set_result(result)
            return
        if pending.is_partial:
            result = in_doubt(result, "other subscriptions may have the message")
        if pending.answer.done() or not pending.is_awaited:
            self.log.failed(result)
        if not pending.answer.done():
            pending.answer.set_exception(result)
            pending.answer.exception()  # or asyncio would log each one again


def _longer(one: float | None, other: float | None) -> float | None:
    return max((pause for pause in (one, other) if pause is not None), default=None)


def _new_id() -> int:
    return secrets.randbits(64) or 1
