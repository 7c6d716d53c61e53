"""The bases of the blocking client's objects that a `with` block ends.

Invariant: a forked process closes nothing that it has inherited.
"""

from types import TracebackType
from typing import Protocol, Self

from lockstep.background import Face, wait_for

__all__ = ["Closable", "Leased"]


class _Closes(Protocol):
    async def close(self) -> None: ...


class _Leaves(Protocol):
    def _enter_block(self, *, may_nest: bool) -> None: ...

    async def _exit_block(self, error: BaseException | None) -> None: ...


class Closable[C: _Closes](Face[C]):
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


class Leased[L: _Leaves](Face[L]):
    """A hold or a delivery, whose end depends on whether its `with` block has failed."""

    def __enter__(self) -> Self:
        """Keep it for a block. It must still be held, and guard no block of another thread."""
        self.inner._enter_block(may_nest=True)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Release or settle it, unless the block did."""
        wait_for(self.inner._exit_block(error))
