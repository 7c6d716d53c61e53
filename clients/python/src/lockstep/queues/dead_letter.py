"""Messages that were given up.

Invariant: this adds nothing to what the nodes say.
"""

from dataclasses import dataclass, field
from typing import Any, Self

from lockstep.queues.message import Message

__all__ = ["DeadLetter", "Origin", "Redriven"]


@dataclass(frozen=True)
class Origin:
    """Where a message was given up before it came to a dead-letter queue."""

    queue: str
    reason: str
    """`MAX_DELIVERIES` or `REJECTED`."""
    attempts: int
    """How often it was tried there."""
    error: str
    """The last error text that a consumer gave there; empty if none did."""
    partition: int = field(default=0, compare=False)
    sequence: int = field(default=0, compare=False)
    """Its place there."""

    @classmethod
    def of(cls, found: Any) -> Self | None:
        """That of a delivery or a peeked message, if it has one."""
        if not found.HasField("origin"):
            return None
        of = found.origin
        return cls(of.queue, of.reason, of.attempts, of.error, of.partition, of.sequence)


@dataclass(frozen=True)
class DeadLetter:
    """A message that was given up, in this queue or in the one that `origin` names."""

    message: Message
    partition: int
    sequence: int
    attempts: int
    """How often it was tried in this queue."""
    last_error: str
    """The last error text that a consumer gave, here or there; empty if none did."""
    origin: Origin | None

    @classmethod
    def from_wire(cls, seen: Any) -> Self:
        """Take over a peeked message."""
        message = Message.from_wire(seen.message)
        return cls(message, seen.partition, seen.sequence, seen.attempts, seen.last_error, Origin.of(seen))


@dataclass(frozen=True)
class Redriven:
    """What a redrive did."""

    messages: int
    """Messages that get another chance."""
    skipped: int
    """Others that stay, because the queue that they came from does not exist."""
    moving: int
    """Those of `messages` that have not arrived yet. They follow as soon as their queue has room."""
