"""Messages.

Invariant: a message that a node would refuse for its own sake is refused here, before it shares a request with others.
Its data travels with a checksum from the producer to the consumer.
"""

import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Self

from lockstep.arguments import as_bytes, integer, millis, seconds, text
from lockstep.connection.wire import queue
from lockstep.errors import InvalidArgumentError

__all__ = ["MAX_SPAN", "Message", "to_wire"]

# The most that any queue allows, headers included.
_MAX_BYTES = 1 << 20
_MAX_NAME_BYTES = 256
_MAX_PRIORITY = 9
MAX_SPAN = 365 * 24 * 3600


@dataclass(frozen=True)
class Message:
    """A message. Times are in seconds; a `timedelta` is converted."""

    data: bytes | str
    """At most 1 MiB, with the headers. Text is sent as UTF-8, and arrives as bytes."""
    key: str = ""
    """Messages of one key are delivered in order, one at a time."""
    priority: int = 0
    """0 to 9, the highest first. The order of a key comes before it."""
    delay: float = 0
    """Deliver it so much later, at the earliest."""
    ttl: float = 0
    """Drop it after so long, unless it is with a consumer; 0: never. It counts from the publish, as `delay`."""
    id: str = ""
    """A message of this id is stored once within the queue's id window, whoever publishes it.

    Repeat it with the same key: another key may lead to another partition, which does not know the id.
    """
    headers: Mapping[str, str] = field(default_factory=dict)
    content_type: str = ""

    if TYPE_CHECKING:

        def __init__(  # noqa: PLR0917 - the fields of the class
            self,
            data: bytes | str,
            key: str = "",
            priority: int = 0,
            delay: float | timedelta = 0,
            ttl: float | timedelta = 0,
            id: str = "",  # noqa: A002 - the name of the field
            headers: Mapping[str, str] = ...,
            content_type: str = "",
        ) -> None:
            """Take more types than the fields have."""

    def __post_init__(self) -> None:
        """Keep the times as seconds."""
        vars(self).update(delay=seconds(self.delay), ttl=seconds(self.ttl))

    def to_wire(self) -> Any:
        """Check it, and add the checksum."""
        data = as_bytes("a message", self.data)
        size = len(data) + sum(len(text("a header", part).encode()) for pair in self.headers.items() for part in pair)
        if size > _MAX_BYTES:
            raise InvalidArgumentError(f"a message of {size} bytes: at most {_MAX_BYTES} are allowed")
        for what, name in (("the message's key", self.key), ("the message's id", self.id)):
            if len(text(what, name).encode()) > _MAX_NAME_BYTES:
                raise InvalidArgumentError(f"{what} is longer than {_MAX_NAME_BYTES} bytes")
        wire = queue.Message(
            data=data,
            key=self.key,
            priority=integer("priority", self.priority, 0, _MAX_PRIORITY),
            delay_ms=millis("delay", self.delay, MAX_SPAN),
            ttl_ms=millis("ttl", self.ttl, MAX_SPAN),
            id=self.id,
            headers=dict(self.headers),
            content_type=self.content_type,
            checksum=zlib.crc32(data),
        )
        if 0 < wire.ttl_ms <= wire.delay_ms:
            raise InvalidArgumentError("the message's ttl must be longer than its delay: both count from the publish")
        return wire

    @classmethod
    def from_wire(cls, message: Any) -> Self:
        """What a consumer gets."""
        return cls(
            data=message.data,
            key=message.key,
            priority=message.priority,
            delay=message.delay_ms / 1000,
            ttl=message.ttl_ms / 1000,
            id=message.id,
            headers=dict(message.headers),
            content_type=message.content_type,
        )


def to_wire(message: Message | bytes | str) -> Any:
    """Check what a producer is given, and add the checksum. Most messages are only data, and need no other check."""
    if isinstance(message, Message):
        return message.to_wire()
    data = as_bytes("a message", message)
    return queue.Message(data=data, checksum=zlib.crc32(data)) if len(data) <= _MAX_BYTES else Message(data).to_wire()
