"""The grant of a lock that a write depends on.

Invariant: the cluster decides whether it is still held, so a holder that has not noticed its loss is refused too.
"""

from typing import Any, NamedTuple, Protocol

from lockstep.arguments import WrongTypeError, integer, text
from lockstep.connection.wire import cache

__all__ = ["Fence", "HasToken", "fence_of"]


class Fence(NamedTuple):
    """A lock that somebody else holds for you, such as `lockstepctl lock run`. Your own is a fence as it is."""

    name: str
    token: int


class HasToken(Protocol):
    """A lock, a permit, a leadership, the run of a job, or a `Fence`."""

    @property
    def name(self) -> str:
        """What is held."""

    @property
    def token(self) -> int:
        """Its fencing token."""


def fence_of(held: HasToken) -> Any:
    """The `Fence` of a write."""
    if not (hasattr(held, "name") and hasattr(held, "token")):
        raise WrongTypeError(f"fence must be a lock or a Fence, not {type(held).__name__}")
    return cache.Fence(lock=text("a fence's name", held.name), token=integer("a token", held.token, 1, (1 << 64) - 1))
