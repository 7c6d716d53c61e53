"""Changing some settings of a queue or a namespace, which a node takes only whole.

Invariant: a change undoes nobody else's, and keeps settings that this client does not know.
"""

from collections.abc import Awaitable, Callable
from copy import deepcopy
from typing import Any

from lockstep.errors import LockstepError, RefusedError, UnknownOutcomeError, in_doubt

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
    tries, is_in_doubt = 1, False
    while True:
        try:
            found = await read()
            settings = edit(deepcopy(found.settings))
            revision = found.revision if if_revision is None else if_revision
            if (settings, revision) == (found.settings, found.revision):
                return found
            return await write(name=found.name, settings=settings, expected_revision=revision)
        except LockstepError as error:
            # It may be our own change, if its answer was lost.
            is_outdated = isinstance(error, RefusedError) and error.reason == "OTHER_REVISION"
            if not is_outdated or if_revision is not None or tries == _TRIES:
                raise (in_doubt(error) if is_in_doubt else error) from None
            tries, is_in_doubt = tries + 1, is_in_doubt or isinstance(error, UnknownOutcomeError)
