"""A session's stream as the only lane of a `Sessions` stream, where what is ready at once travels in one message.

Invariant: it gives the same answers, and ends with the same errors, as a `Session` stream.
"""

from collections.abc import AsyncGenerator, Iterator
from typing import Any

from lockstep.connection.link import Link
from lockstep.connection.outage import Outage
from lockstep.connection.wire import LOCKS, lock
from lockstep.errors import refusal

__all__ = ["answers_in_lane"]

_LANE = 1
# A message takes no more requests once it has so many bytes: hundreds, and far below the 1 MiB that a node accepts.
_FULL_BYTES = 16 << 10


async def answers_in_lane(link: Link, outage: Outage) -> AsyncGenerator[Any]:
    """Open the stream of a link, and give what the node says."""
    async with link.open(LOCKS.Sessions, _pack) as messages:
        async for message in messages:
            for answer in message.responses:
                if answer.HasField("error"):
                    error = refusal(answer.error)
                    if error.is_transient:
                        outage.failed(f"{link.address}: {error}", is_refusal=bool(error.reason))
                    raise error
                if not answer.HasField("response"):
                    return
                outage.served()
                yield answer.response


def _pack(requests: Iterator[Any]) -> Any:
    message, size = lock.SessionsRequest(), 0
    for request in requests:
        message.requests.add(lane=_LANE, request=request)
        size += request.ByteSize()
        if size >= _FULL_BYTES:
            break
    return message
