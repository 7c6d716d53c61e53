"""The fixture `lockstep_node`. pytest finds this plugin by itself.

Invariant: the client is imported only when a test asks for a node. pytest loads plugins before any `conftest.py`, which
may have to patch the standard library first.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lockstep.testing import DevNode

__all__ = ["lockstep_node"]


@pytest.fixture
def lockstep_node() -> Iterator["DevNode"]:  # noqa: UP037 - pytest may evaluate it
    """An empty Lockstep node for this test alone."""
    from lockstep.testing import DevNode  # noqa: PLC0415 - see the invariant

    with DevNode() as node:
        yield node
