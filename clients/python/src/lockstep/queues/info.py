"""The settings of a queue, and what it holds.

Invariant: this adds nothing to what the nodes say, except sums. Settings that were read can be passed to `create`,
`declare` and `update`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields
from datetime import timedelta
from typing import Any, Literal, Self, TypedDict

from lockstep.arguments import WrongTypeError, choice, flag, integer, millis, text
from lockstep.locks.view import constant
from lockstep.queues.dead_letter import Origin
from lockstep.queues.message import Message

__all__ = [
    "UNLIMITED",
    "ConsumerInfo",
    "Depth",
    "PartitionInfo",
    "PeekedMessage",
    "QueueDefinition",
    "QueueInfo",
    "QueueOptions",
    "QueueSettings",
    "Totals",
    "apply",
]

UNLIMITED = (1 << 32) - 1
"""As `max_deliveries`: without a limit."""

_OVERFLOWS = {"reject": "OVERFLOW_REJECT", "drop-oldest": "OVERFLOW_DROP_OLDEST"}
_SPANS = ("visibility", "id_window", "retention", "min_backoff", "max_backoff", "attempt_timeout")
_FLAGS = (
    "single_active_consumer",
    "paused",
    "require_encryption",
    "count_timeouts",
    "dead_letters_block_key",
    "deletion_protection",
)
# With their bits.
_COUNTS = {
    "partitions": 32,
    "max_deliveries": 32,
    "max_length": 64,
    "max_bytes": 64,
    "max_message_bytes": 32,
    "max_in_flight": 32,
}


class _WithoutDurations(TypedDict, total=False):
    partitions: int
    max_deliveries: int
    """`UNLIMITED` never gives a message up."""
    dead_letter_queue: str
    max_length: int
    max_bytes: int
    single_active_consumer: bool
    paused: bool
    overflow: Literal["reject", "drop-oldest"]
    max_message_bytes: int
    max_in_flight: int
    require_encryption: bool
    count_timeouts: bool
    dead_letters_block_key: bool
    deletion_protection: bool
    labels: Mapping[str, str]


class QueueSettings(_WithoutDurations, total=False):
    """What a queue is; docs/use/queues.md explains it. Times are in seconds, and 0 stands for a default."""

    visibility: float
    id_window: float
    retention: float
    min_backoff: float
    max_backoff: float
    attempt_timeout: float


class QueueOptions(_WithoutDurations, total=False):
    """`QueueSettings` as arguments, where a time may also be a `timedelta`."""

    visibility: float | timedelta
    id_window: float | timedelta
    retention: float | timedelta
    min_backoff: float | timedelta
    max_backoff: float | timedelta
    attempt_timeout: float | timedelta


def apply(changes: Mapping[str, Any], settings: Any) -> Any:
    """Check the changes, and make them in a `QueueSettings` message."""
    for name, value in changes.items():
        if name in _SPANS:
            setattr(settings, f"{name}_ms", millis(name, value))
        elif name in _FLAGS:
            setattr(settings, name, flag(name, value))
        elif name in _COUNTS:
            setattr(settings, name, integer(name, value, 0, (1 << _COUNTS[name]) - 1))
        elif name == "overflow":
            settings.overflow = choice(name, value, _OVERFLOWS)
        elif name == "dead_letter_queue":
            settings.dead_letter_queue = text(name, value)
        elif name == "labels":
            settings.labels.Clear()
            settings.labels.SetInParent()
            settings.labels.pairs.update({text("a label", key): text("a label", it) for key, it in value.items()})
        else:
            raise WrongTypeError(f"a queue has no setting {name!r}: {', '.join(QueueSettings.__annotations__)}")
    return settings


@dataclass(frozen=True)
class QueueDefinition:
    """A queue."""

    name: str
    settings: QueueSettings
    revision: int
    """Grows with every change of the settings."""
    manager: str
    """What manages it, such as a Kubernetes object: nothing else can change it. Empty if nothing does."""

    @classmethod
    def from_wire(cls, queue: Any) -> Self:
        """Take over a `Queue`."""
        settings: Any = {name: getattr(queue.settings, name) for name in (*_COUNTS, *_FLAGS, "dead_letter_queue")}
        settings |= {name: getattr(queue.settings, f"{name}_ms") / 1000 for name in _SPANS}
        settings["labels"] = dict(queue.settings.labels.pairs)
        settings["overflow"] = "drop-oldest" if constant(queue.settings, "overflow") == "oldest" else "reject"
        return cls(queue.name, settings, queue.revision, queue.manager)


@dataclass(frozen=True)
class Depth:
    """How many messages a queue has, by what becomes of them. Only these counts are compared."""

    ready: int
    """Due, also those that wait for another message of their key."""
    delayed: int
    in_flight: int
    """With consumers."""
    dead: int
    """Given up, and kept."""
    moving: int = 0
    """Dead letters on their way to another queue. They wait here while that is full."""
    bytes: int = field(default=0, compare=False)
    """Of all of them."""
    consumers: int = field(default=0, compare=False)
    """Most are served by all partitions, so a queue has as many as its busiest partition."""
    oldest: float = field(default=0, compare=False)
    """Age of the oldest message that is ready, delayed or in flight, in seconds; 0 if there is none."""
    dead_letters_received: int = field(default=0, compare=False)
    """Those of `ready` and `delayed` that another queue has given up. Only `describe` counts them."""
    deliverable: int = field(default=0, compare=False)
    """Those of `ready` that consumers could get now. Scale workers by this and `in_flight`."""
    follow_ups: int = field(default=0, compare=False)
    """Follow-ups that have not arrived in their queues yet."""

    @classmethod
    def of(cls, partitions: Iterable[Any]) -> Self:
        """What some `PartitionInfo`s hold together."""
        parts = list(partitions)
        names = [count.name for count in fields(cls) if count.name not in ("consumers", "oldest")]
        return cls(
            **{name: sum(getattr(part, name) for part in parts) for name in names},
            consumers=max((part.consumers for part in parts), default=0),
            oldest=max((part.oldest_age_ms for part in parts), default=0) / 1000,
        )


@dataclass(frozen=True)
class Totals:
    """Messages since the queue was created, and what became of them."""

    published: int
    acknowledged: int
    delivered: int
    failed: int
    """Tries that failed, or whose lease ran out."""
    expired: int
    purged: int
    dropped: int
    """To make room for others."""
    moved: int
    """To another queue."""

    @classmethod
    def of(cls, partitions: Iterable[Any]) -> Self:
        """What some `PartitionInfo`s count together."""
        totals = [part.totals for part in partitions]
        return cls(*(sum(getattr(total, count.name) for total in totals) for count in fields(cls)))


@dataclass(frozen=True)
class PartitionInfo:
    """A partition of a queue."""

    partition: int
    shard: int
    depth: Depth
    totals: Totals


@dataclass(frozen=True)
class QueueInfo:
    """A queue, and what it holds."""

    queue: QueueDefinition
    depth: Depth
    totals: Totals
    partitions: list[PartitionInfo]
    in_dead_letter_queue: int | None = None
    """How many of its messages wait in its dead-letter queue; None if it has none, or the number is unknown."""
    suspended_dead_letter_maker: str | None = None
    """Set while its dead letters stay here: the user who set its dead-letter queue, and has lost the right."""
    follow_up_queues: list[str] = field(default_factory=list)
    """The queues that its follow-ups wait for."""

    @property
    def dead_letters(self) -> int:
        """How many dead letters it holds: its own, and those of other queues."""
        return self.depth.dead + self.depth.moving + self.depth.dead_letters_received

    @classmethod
    def from_wire(cls, found: Any) -> Self:
        """Take over a `GetQueueResponse`."""
        parts = found.partitions
        partitions = [PartitionInfo(part.partition, part.shard, Depth.of([part]), Totals.of([part])) for part in parts]
        moved = found.in_dead_letter_queue if found.HasField("in_dead_letter_queue") else None
        maker = found.suspended_dead_letter_maker or None
        definition, awaited = QueueDefinition.from_wire(found.queue), list(found.follow_up_queues)
        return cls(definition, Depth.of(parts), Totals.of(parts), partitions, moved, maker, awaited)


@dataclass(frozen=True)
class ConsumerInfo:
    """Somebody who consumes a queue. If it is disconnected, only `id` and `in_flight` are known."""

    id: int
    in_flight: int
    """Messages that are leased to it."""
    address: str
    """As its node sees it; empty if it is disconnected."""
    user: str
    node: str
    age: float
    """For how many seconds it has been consuming at that node."""
    polls: bool
    """True if it has no stream, as SQS clients."""
    prefetch: int

    @classmethod
    def from_wire(cls, of: Any) -> Self:
        """Take over a `ConsumerInfo`."""
        at = of.client
        return cls(of.consumer_id, of.in_flight, at.address, at.user, at.node, at.age_ms / 1000, at.polls, at.prefetch)


@dataclass(frozen=True)
class PeekedMessage:
    """A message that stays where it is."""

    message: Message
    """With what is left of its delay and its TTL."""
    partition: int
    sequence: int
    state: Literal["ready", "delayed", "in-flight", "dead", "moving", "unspecified"]
    attempts: int
    age: float
    """How long ago it was published, in seconds."""
    last_error: str
    """The last error text that a consumer gave, here or where it came from; empty if none did."""
    origin: Origin | None
    bytes: int
    """Its size with its headers."""

    @classmethod
    def from_wire(cls, seen: Any) -> Self:
        """Take over a `PeekedMessage`."""
        state = constant(seen, "state")
        return cls(
            message=Message.from_wire(seen.message),
            partition=seen.partition,
            sequence=seen.sequence,
            state="in-flight" if state == "flight" else state,
            attempts=seen.attempts,
            age=seen.age_ms / 1000,
            last_error=seen.last_error,
            origin=Origin.of(seen),
            bytes=seen.bytes,
        )
