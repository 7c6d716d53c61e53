"""The base of the blocking client's objects that can be closed.

Invariant: a forked process closes nothing that it has inherited.
"""

from types import TracebackType
from typing import Protocol, Self, TypeVar

from lockstep.background import Face, wait_for

__all__ = ["Closable"]


class _Closes(Protocol):
    async def close(self) -> None: ...


C = TypeVar("C", bound=_Closes)


class Closable(Face[C]):
    """Something that a `with` block closes."""

    def close(self) -> None:
        """Close it, and everything that was opened with it. What a fork has inherited is left to the parent."""
        if not self._is_inherited:
            wait_for(self.inner.close())

    def __enter__(self) -> Self:
        """Use it for a block."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        self.close()
