"""The `with` blocks that one hold or delivery guards.

Invariant: it guards one block at a time. Only the thread of control that is inside that block may nest another in it.
"""

import threading
from contextvars import ContextVar, Token

from lockstep.errors import ReuseError

__all__ = ["Blocks"]

# Its value means nothing: a token of it can be reset only in the context that made it. Each thread, task and greenlet
# has its own context, and so has each call that FastAPI runs in a thread of its pool.
_probe: ContextVar[None] = ContextVar("lockstep_block")


class Blocks:
    """Counts the open blocks. Any thread may use it, and a block may end in another thread than it began in."""

    def __init__(self, subject: str, remedy: str) -> None:
        """`subject` and `remedy` are for errors."""
        self._subject = subject
        self._remedy = remedy
        self._mutex = threading.Lock()
        self._depth = 0
        self._entered_by: Token[None] | None = None

    def enter(self, *, may_nest: bool) -> None:
        """Begin a block, or raise `ReuseError`."""
        with self._mutex:
            if self._entered_by is not None:
                if self._depth == 0:
                    raise self.released()
                if not (may_nest and _is_of_this_context(self._entered_by)):
                    raise ReuseError(f"{self._subject} already guards another block: {self._remedy}")
            self._entered_by = _probe.set(None)
            self._depth += 1

    def exit(self) -> bool:
        """End a block. True if it was the outermost one, after which none can begin."""
        with self._mutex:
            self._depth = max(0, self._depth - 1)
            return self._depth == 0

    def released(self) -> ReuseError:
        """The error of a block that comes too late."""
        return ReuseError(f"{self._subject} was already released: {self._remedy}")


def _is_of_this_context(token: Token[None]) -> bool:
    try:
        _probe.reset(token)
    except ValueError:
        return False
    return True
