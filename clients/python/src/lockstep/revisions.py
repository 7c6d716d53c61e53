"""Changing some settings of a queue or a namespace, which a node takes only whole.

Invariant: a change undoes nobody else's, and keeps settings that this client does not know.
"""

from collections.abc import Awaitable, Callable
from copy import deepcopy
from typing import Any

from lockstep.errors import RefusedError

__all__ = ["change"]

# How often the settings are read anew because somebody else has changed them meanwhile.
_TRIES = 10


async def change(
    read: Callable[[], Awaitable[Any]],
    edit: Callable[[Any], Any],
    write: Callable[..., Awaitable[Any]],
    if_revision: int | None,
) -> Any:
    """Read a definition, edit its settings, and write them back. Return the definition as it is then."""
    tries = 1
    while True:
        found = await read()
        settings = edit(deepcopy(found.settings))
        revision = found.revision if if_revision is None else if_revision
        if (settings, revision) == (found.settings, found.revision):
            return found
        try:
            return await write(name=found.name, settings=settings, expected_revision=revision)
        except RefusedError as error:
            # It may be our own change, if its answer was lost.
            if error.reason != "OTHER_REVISION" or if_revision is not None or tries == _TRIES:
                raise
            tries += 1
