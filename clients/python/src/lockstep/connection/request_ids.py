"""Numbers a client's administrative changes, so that the cluster can tell a late copy of one from a new change.

Invariant: an id names the lowest serial whose call is still under way. The cluster refuses all below it.
"""

import contextlib
import dataclasses
import itertools
import secrets
from collections.abc import Iterator

from lockstep.connection.wire import Method

__all__ = ["RequestIds"]


class RequestIds:
    """The ids of one client, for use in its event loop."""

    def __init__(self) -> None:
        """Choose the client's id."""
        self._client = secrets.token_hex(16)
        self._serials = itertools.count(1)
        self._open: dict[int, None] = {}
        """In ascending order."""

    @contextlib.contextmanager
    def numbered(self, method: Method) -> Iterator[Method]:
        """Give the method an id, if it needs one, for all attempts of a call that is over when the block ends."""
        if not method.is_administrative:
            yield method
            return
        serial = next(self._serials)
        self._open[serial] = None
        try:
            header = "lockstep-request-id", f"{self._client}/{serial}/{next(iter(self._open))}"
            yield dataclasses.replace(method, metadata=(header,))
        finally:
            del self._open[serial]
