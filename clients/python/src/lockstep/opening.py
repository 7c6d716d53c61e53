"""Things that take a moment to get, and are closed at the end of a block.

Invariant: what a block has opened is closed by it.
"""

from collections.abc import Coroutine, Generator
from types import TracebackType
from typing import Any, Protocol, Self

from lockstep.errors import ReuseError

__all__ = ["Opening"]


class _Enterable(Protocol):
    async def __aenter__(self) -> Self: ...

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None: ...


class Opening[T: _Enterable]:
    """Something to come: `await` it, or use it for a block with `async with`."""

    def __init__(self, opening: Coroutine[Any, Any, T]) -> None:
        """Nothing happens before it is awaited or entered."""
        self._opening: Coroutine[Any, Any, T] | None = opening

    def __await__(self) -> Generator[Any, None, T]:
        """Wait for it."""
        return self._begin().__await__()

    async def __aenter__(self) -> T:
        """Wait for it, and enter it."""
        self._opened = await self._begin()
        return await self._opened.__aenter__()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        """End it."""
        return await self._opened.__aexit__(kind, error, trace)

    def _begin(self) -> Coroutine[Any, Any, T]:
        opening, self._opening = self._opening, None
        if opening is None:
            raise ReuseError("this was already awaited or entered: call again for each block, as in `client.lock(...)`")
        return opening
